//! Opt-in gauges with `topic` and `partition` labels, like Kafka's `kafka.log:type=Log`.

use alluvium_log_manager::{Log, LogManager};
use metrics::{describe_gauge, gauge};

/// The name, description and value of a gauge.
type PartitionGauge = (&'static str, &'static str, fn(&Log) -> f64);

#[expect(clippy::cast_precision_loss, reason = "a gauge need not be exact beyond 2^53")]
const GAUGES: [PartitionGauge; 5] = [
    ("log_partition_size_bytes", "Size of all segments", |log| log.size_bytes() as f64),
    ("log_partition_segments", "Number of segments", |log| log.segment_count() as f64),
    ("log_partition_start_offset", "Log start offset", |log| log.log_start_offset().get() as f64),
    ("log_partition_end_offset", "Log end offset", |log| log.log_end_offset().get() as f64),
    ("log_partition_high_watermark", "High watermark", |log| log.high_watermark().get() as f64),
];

pub(super) fn describe() {
    for (name, description, _) in GAUGES {
        describe_gauge!(name, description);
    }
}

/// Sets the gauges of every online partition, without disk access.
pub(super) fn sample(manager: &LogManager) {
    for partition in manager.partitions() {
        let Ok(log) = manager.log(&partition) else { continue };
        let labels = [
            ("topic", partition.topic().to_owned()),
            ("partition", partition.partition().to_string()),
        ];
        for (name, _, value) in GAUGES {
            gauge!(name, &labels).set(value(&log));
        }
    }
}
