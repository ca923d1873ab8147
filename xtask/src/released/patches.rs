//! Repairs to the setup of the last release's tests. Empty the list after each release.
//!
//! A patch changes no assertion, so unlike a test in `CORRECTED`, the test must still pass.

use xtask::patch::Patch;

pub(super) fn all() -> Vec<Patch> {
    vec![
        // This helper lists the replicas, and a member's copy of the metadata log is not one.
        Patch {
            file: "broker/tests/it/cluster.rs",
            old: ".filter(|it| it.path().is_dir());",
            new: r#".filter(|it| it.path().is_dir() && it.file_name() != "__cluster_metadata-0");"#
                .into(),
        },
        // A recursive deletion fails if the broker concurrently creates a file.
        Patch {
            file: "broker/tests/it/cluster.rs",
            old: "fs::remove_dir_all(&one)",
            new: r#"fs::rename(&one, disk.path().join("lost"))"#.into(),
        },
        // A kill can separate a restart from its seek, and `health` then reports the consumer.
        Patch {
            file: "store/tests/it/model.rs",
            old: "let health = world.store.health();",
            new: r#"if last[1] == "restart" {
                let (log, consumer) = (&world.logs[PLAIN], &world.consumers[PLAIN]);
                consumer.seek(consumer.position().max(log.start_offset())).unwrap();
            }
            let health = world.store.health();"#
                .into(),
        },
        // The CRC depends on the time, and a byte that becomes zero is a torn write.
        Patch {
            file: "store/tests/it/journal.rs",
            old: "bytes[at] ^= 0x41",
            new: "bytes[at] = (bytes[at] ^ 0x41).max(1)".into(),
        },
        // One round of the workload may not reach the table's dirty ratio.
        Patch {
            file: "store/tests/shortages/main.rs",
            old: "let health = world.store().health();",
            new: r#"let maintain = STEPS.iter().find(|it| it.0 == "maintain").unwrap().1;
            (0..5).try_for_each(|_| maintain(world)).unwrap();
            let health = world.store().health();"#
                .into(),
        },
    ]
}
