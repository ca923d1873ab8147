//! Tiered storage with a directory as the bucket.

mod clustered;
mod standalone;

use std::fs;
use std::path::{Path, PathBuf};

use alluvium_record_format::{BatchSettings, Offset};
use kafka_protocol::messages::fetch_response::PartitionData;
use testkit::eventually;

use crate::client::{Client, TIME, batch_with, fetch};
use crate::list_offsets::ask;

/// The records that [`fill`] appends, each in its own segment.
const RECORDS: i64 = 4;

pub(crate) struct Bucket {
    dir: tempfile::TempDir,
    root: String,
}

impl Bucket {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { root: format!("rsm.config.storage.root={}", dir.path().display()), dir }
    }

    /// Returns settings under which every record leaves the local disk at once.
    pub(crate) fn settings(&self) -> Vec<&str> {
        vec![
            "remote.log.storage.system.enable=true",
            "rsm.config.storage.backend.class=\
             io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
            &self.root,
            "remote.log.manager.task.interval.ms=20",
            "log.retention.ms=-1",
            "log.local.retention.ms=1",
            "log.roll.ms=1",
        ]
    }

    /// Returns the objects with an extension, in offset order.
    fn objects(&self, extension: &str) -> Vec<PathBuf> {
        let list =
            |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path());
        let files = list(self.dir.path()).flat_map(|it| list(&it)).flat_map(|it| list(&it));
        let mut found: Vec<_> =
            files.filter(|it| it.extension() == Some(extension.as_ref())).collect();
        found.sort();
        found
    }
}

/// Appends [`RECORDS`] records to `t`, and waits until they are only in the bucket.
fn fill(client: &mut Client, from: i64) {
    for offset in from..from + RECORDS {
        let (settings, value) = (BatchSettings::new(Offset::new(0)), format!("v{offset}"));
        let mut request =
            crate::client::produce("t", -1, batch_with(settings, TIME + 10 * offset, &[&value]));
        request.timeout_ms = 60_000;
        assert_eq!(client.produce_one(9, &request).base_offset, offset);
    }
    eventually(|| ask(client, 10, -4).offset == from + RECORDS);
}

/// Fetches with a wait that exceeds the client's timeout, so that a missed wakeup fails the test.
fn read(client: &mut Client, offset: i64) -> PartitionData {
    let request = fetch("t", offset).with_max_wait_ms(200_000).with_min_bytes(1 << 20);
    client.fetch_one(12, &request)
}

fn assert_serves(client: &mut Client, offsets: std::ops::Range<i64>) {
    for offset in offsets.clone() {
        let found = read(client, offset);
        assert_eq!((found.error_code, found.log_start_offset), (0, offsets.start));
        let records = found.records.unwrap();
        assert!(records.starts_with(&offset.to_be_bytes()));
        assert!(records.ends_with(format!("v{offset}\0").as_bytes()));
        assert_eq!(ask(client, 10, TIME + 10 * offset - 1).offset, offset);
    }
    let found = [-2, -3, -5].map(|sentinel| ask(client, 10, sentinel).offset);
    assert_eq!(found, [offsets.start, offsets.end - 1, offsets.end - 1]);
    assert_eq!(ask(client, 11, -6).offset, offsets.end);
}
