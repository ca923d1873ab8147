//! Tiered storage metrics.

use metrics::{counter, describe_counter, describe_gauge, gauge};

use super::Entry;

const SIZE: &str = "remote_log_size_bytes";
const COPY_LAG: &str = "remote_copy_lag_bytes";
const FETCHED: &str = "remote_fetch_bytes_total";
const FAILED_READS: &str = "remote_read_failures_total";
const FAILED_TASKS: &str = "remote_task_failures_total";

pub(crate) fn describe() {
    describe_gauge!(SIZE, "Size of the remote segments of led partitions");
    describe_gauge!(COPY_LAG, "Size of the sealed segments of led partitions that await upload");
    describe_counter!(FETCHED, "Bytes sent to consumers from remote segments");
    describe_counter!(FAILED_READS, "Failed fetches and offset lookups in remote segments");
    describe_counter!(FAILED_TASKS, "Failed passes of upload, retention or replica building");
    Sizes::default().set([0; 2]);
    for name in [FETCHED, FAILED_READS, FAILED_TASKS] {
        counter!(name).increment(0);
    }
}

pub(super) fn fetched(bytes: usize) {
    counter!(FETCHED).increment(bytes as u64);
}

pub(super) fn read_failed() {
    counter!(FAILED_READS).increment(1);
}

pub(super) fn task_failed() {
    counter!(FAILED_TASKS).increment(1);
}

/// One partition's share of the size and copy lag gauges, withdrawn on drop.
#[derive(Debug, Default)]
pub(super) struct Sizes([u64; 2]);

impl Sizes {
    pub(super) fn measure(&mut self, entry: &Entry) {
        if entry.leadership().is_none() {
            return self.set([0; 2]);
        }
        let (log, lineage) = (entry.log.log(), entry.log.lineage().unwrap_or_default());
        let (uploaded, local) =
            (lineage.covered_until(log.local_log_start_offset()), log.segments());
        let remote = lineage.spans().iter().map(|it| u64::from(it.segment.size_bytes));
        let pending = local.windows(2).filter(|pair| pair[1].0 > uploaded);
        self.set([remote.sum(), pending.map(|pair| u64::from(pair[0].1)).sum()]);
    }

    #[expect(clippy::cast_precision_loss, reason = "exact up to 8 PiB")]
    fn set(&mut self, sizes: [u64; 2]) {
        for ((name, old), new) in [SIZE, COPY_LAG].into_iter().zip(self.0).zip(sizes) {
            gauge!(name).increment(new as f64 - old as f64);
        }
        self.0 = sizes;
    }
}

impl Drop for Sizes {
    fn drop(&mut self) {
        self.set([0; 2]);
    }
}
