//! `alluvium compact` respects the other copies of a partition.

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord};

use crate::fixture::{Host, KRAFT, batch_of, file};
use crate::install::{OLD, topic};

const COMPACT: &str = "compact --set cleanup.policy=compact --set delete.retention.ms=0";

#[test]
fn a_partition_with_a_future_replica_is_refused() {
    let host = Host::with_topic(&[]);
    let future = "e/t-0.0123456789abcdef0123456789abcdef-future";
    host.write(&format!("{future}/00000000000000000000.log"), []);
    host.write("e/meta.properties", KRAFT);
    let [from, to] = ["d", "e"].map(|it| host.path(it).display().to_string());
    host.write("server.properties", format!("log.dirs={from},{to}\n"));
    let line = format!("{COMPACT} --config server.properties d/t-0");
    host.refuses(&line, "finish or cancel the move");
    host.remove(future);
    host.exits(0, &line);
}

#[test]
fn a_member_keeps_its_tombstones_for_an_absent_replica() {
    let current = "metadata.offset=0\nmetadata.copy.offset=1\n";
    let rows: [(&str, &[i32], bool); 4] = [
        (current, &[1, 2], false),
        (current, &[2], false),
        (current, &[1], true),
        ("metadata.offset=0\n", &[1, 2], true),
    ];
    for (marker, isr, is_kept) in rows {
        let host = Host::with_topic(&[]);
        let mut metadata = topic("t", OLD, &[1, 2], 1);
        metadata[1] = metadata[1].clone().with("Isr", isr.to_vec());
        host.node("d", &metadata);
        host.write("d/alluvium-cluster.properties", marker);
        let mut tombstone = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        tombstone.append(&SimpleRecord::new().key(b"deleted")).unwrap();
        let rest = [batch_of(1, b"a", b"1"), batch_of(2, b"b", b"2")].concat();
        host.write(&file(0, "log"), [tombstone.finish().unwrap(), &rest].concat());
        host.exits(0, "reindex d/t-0");
        // The first run starts the expiry, and the second removes the tombstone.
        for _ in 0..2 {
            host.write("d/cleaner-offset-checkpoint", "0\n0\n");
            host.exits(0, &format!("{COMPACT} d/t-0"));
        }
        assert_eq!(host.offsets("d/t-0").contains(&0), is_kept, "{marker} {isr:?}");
    }
}
