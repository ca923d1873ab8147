//! Records what clients send to one partition, and compares the partition with it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};

use crate::test_data::Found;

#[derive(Debug, Default)]
pub(super) struct Ledger(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The record with stamp N is at index N - 1, because a marker has stamp 0.
    records: Vec<Sent>,
    markers: usize,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    client: u32,
    acknowledged_at: Option<i64>,
}

impl Ledger {
    /// Returns the stamp for a client's next record.
    pub(super) fn add_record(&self, client: u32) -> u64 {
        let mut entries = self.lock();
        entries.records.push(Sent { client, acknowledged_at: None });
        entries.records.len() as u64
    }

    pub(super) fn acknowledge(&self, stamp: u64, offset: i64) -> Result<()> {
        self.lock().records[usize::try_from(stamp)? - 1].acknowledged_at = Some(offset);
        Ok(())
    }

    pub(super) fn add_marker(&self) {
        self.lock().markers += 1;
    }

    /// Checks that `found` has each record once, at its acknowledged offset and in its client's
    /// order, and that it has each marker.
    pub(super) fn check(&self, found: &[Found]) -> Result<()> {
        let entries = self.lock();
        let mut last_stamps = BTreeMap::new();
        let mut records = 0;
        for &Found { offset, stamp } in found.iter().filter(|it| it.stamp != 0) {
            let sent = entries.records.get(usize::try_from(stamp)? - 1);
            let sent = sent.with_context(|| format!("no client sent the record at {offset}"))?;
            let expected = sent.acknowledged_at.unwrap_or(offset);
            ensure!(offset == expected, "record {stamp} is at {offset} instead of {expected}");
            let last = last_stamps.insert(sent.client, stamp).unwrap_or(0);
            ensure!(last < stamp, "record {stamp} at {offset} follows record {last} of its client");
            records += 1;
        }
        let sent = entries.records.len();
        ensure!(records == sent, "{records} of {sent} records are stored");
        let markers = found.len() - records;
        ensure!(markers == entries.markers, "{markers} of {} markers are stored", entries.markers);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[test]
fn lost_duplicated_moved_and_reordered_records_fail() {
    let ledger = Ledger::default();
    let [first, second, other] = [1, 1, 2].map(|client| ledger.add_record(client));
    ledger.acknowledge(other, 2).unwrap();
    ledger.add_marker();
    let passes = |stamps: &[u64]| {
        let found = (0..).zip(stamps).map(|(offset, &stamp)| Found { offset, stamp });
        ledger.check(&found.collect::<Vec<_>>()).is_ok()
    };
    assert!(passes(&[first, second, other, 0]));
    assert!(!passes(&[first, 0, other]));
    assert!(!passes(&[first, first, other, 0]));
    assert!(!passes(&[first, other, second, 0]));
    assert!(!passes(&[second, first, other, 0]));
    assert!(!passes(&[first, second, other]));
}
