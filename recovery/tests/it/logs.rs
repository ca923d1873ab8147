//! Log fixtures and helpers for the loader tests.

use std::ops::ControlFlow;
use std::path::Path;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::{Copies, LoadConfig, LoadError, LoadedLog, list_quarantine, load, plan};
use alluvium_segment::{ActiveSegment, Birth, SegmentConfig};
use testkit::at_offset;
use testkit::one_record;
use testkit::three_batches;

use crate::directory::Disk;

/// Returns one of the [`three_batches`].
pub(crate) fn l3(number: usize) -> Vec<u8> {
    three_batches()[118 * number..][..118].to_vec()
}

/// Flips the bits of `mask` in one byte.
pub(crate) fn flip(mut bytes: Vec<u8>, at: usize, mask: u8) -> Vec<u8> {
    bytes[at] ^= mask;
    bytes
}

/// The current time, shortly after the record timestamps.
pub(crate) const NOW: Timestamp = Timestamp::new(5000);

/// An unclean load with an index entry for each batch but the first.
pub(crate) fn unclean() -> LoadConfig {
    let segment = SegmentConfig::new().index_interval_bytes(1).max_index_bytes(1024);
    LoadConfig::new(NOW).copies(Copies::Replicated).segment(segment)
}

/// Returns the config for a clean shutdown at this offset.
pub(crate) fn clean(recovery_point: i64) -> LoadConfig {
    unclean().clean_shutdown(true).recovery_point(Offset::new(recovery_point))
}

impl Disk {
    /// Creates a partition with one segment at offset 0 and empty indexes.
    pub(crate) fn with_segment(log: &[u8]) -> Self {
        let disk = Self::new();
        disk.segment_with_indexes(0, log);
        disk
    }

    /// Like [`with_segment`](Self::with_segment), without the index files.
    pub(crate) fn without_indexes(log: &[u8]) -> Self {
        let disk = Self::new();
        disk.segment(0, log);
        disk
    }

    /// Loads the partition without planning it first.
    pub(crate) fn try_load(&self, config: &LoadConfig) -> Result<LoadedLog, LoadError> {
        load(self.dir(), config, &mut |_| ControlFlow::Continue(()))
    }

    /// Plans and then loads the partition. The plan must change nothing and predict the load.
    pub(crate) fn load(&self, config: &LoadConfig) -> LoadedLog {
        let before = self.files();
        let planned = plan(self.dir(), config, &mut |_| ControlFlow::Continue(())).unwrap();
        assert_eq!(self.files(), before, "a plan changes nothing");
        let log = self.try_load(config).unwrap();
        assert_eq!(planned.report().steps, log.report.steps);
        assert_eq!(planned.is_empty(), log.report.steps.is_empty());
        assert_eq!(planned.report().recovered, log.report.recovered);
        assert_eq!(planned.log_end_offset(), log.log_end_offset);
        assert_eq!(planned.log_start_offset(), log.log_start_offset);
        assert_eq!(planned.epochs().entries(), log.epochs.entries());
        assert_eq!(planned.report().warnings, log.report.warnings);
        log
    }

    /// Returns the contents of the quarantine files, in offset order.
    pub(crate) fn quarantined(&self) -> Vec<Vec<u8>> {
        let (listed, files) = (list_quarantine(&self.path()).unwrap(), self.files());
        listed.iter().map(|file| files[&file.name.to_string()].clone()).collect()
    }

    /// Writes the log of a segment.
    pub(crate) fn segment(&self, base: i64, log: &[u8]) {
        self.write(&format!("{base:020}.log"), log);
    }

    /// Writes the three files of a segment, the indexes empty.
    pub(crate) fn segment_with_indexes(&self, base: i64, log: &[u8]) {
        self.segment(base, log);
        self.write(&format!("{base:020}.index"), b"");
        self.write(&format!("{base:020}.timeindex"), b"");
    }

    /// Writes a producer snapshot without producers at each offset.
    pub(crate) fn empty_snapshots(&self, offsets: &[i64]) {
        for offset in offsets {
            self.write(&format!("{offset:020}.snapshot"), &alluvium_recovery::encode_snapshot([]));
        }
    }

    /// Copies the files of a golden directory.
    pub(crate) fn copy_golden(&self, case: &str) {
        let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/4.4.0").join(case);
        for name in testkit::names(&from) {
            self.write(&name, &std::fs::read(from.join(&name)).unwrap());
        }
    }
}

/// Base offset and size of each segment.
pub(crate) fn segments(log: &LoadedLog) -> Vec<(i64, u32)> {
    log.segments.iter().map(|it| (it.base_offset().get(), it.size_bytes())).collect()
}

/// The offsets of all snapshots.
pub(crate) fn snapshots(log: &LoadedLog) -> Vec<i64> {
    use alluvium_recovery::SnapshotStore;
    log.snapshots.offsets().iter().map(|offset| offset.get()).collect()
}

/// Epochs with their first offsets.
pub(crate) fn epochs(log: &LoadedLog) -> Vec<(i32, i64)> {
    let entries = log.epochs.entries().iter();
    entries.map(|entry| (entry.epoch.get(), entry.start_offset.get())).collect()
}

/// First and last offset of each batch that a reader of the whole log sees, in order.
pub(crate) fn batches(log: &LoadedLog) -> Vec<(i64, i64)> {
    let mut seen = Vec::new();
    for segment in &log.segments {
        let mut walk = segment.walk(alluvium_record_format::Position::new(0)).unwrap();
        while let Some(entry) = walk.next_entry().unwrap() {
            let alluvium_record_format::Entry::Batch(batch) = entry else { continue };
            let header = batch.header();
            seen.push((header.base_offset().get(), header.last_offset().get()));
        }
    }
    seen
}

/// The index of `HEX_L3` with an entry for each batch but the first.
pub(crate) const L3_INDEX: [u8; 16] = [0, 0, 0, 5, 0, 0, 0, 118, 0, 0, 0, 8, 0, 0, 0, 236];

/// Its time index: the first batch that reached each maximum.
pub(crate) const L3_TIME_INDEX: [u8; 24] =
    [0, 0, 0, 0, 0, 0, 3, 0xed, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 3, 0xf0, 0, 0, 0, 8];

/// Appends one record at the log end, and reads the whole log.
pub(crate) fn append_and_read(disk: &Disk, config: &LoadConfig) -> Vec<(i64, i64)> {
    let log = disk.load(config);
    let last = log.segments.last().unwrap().clone();
    let mut active = ActiveSegment::reopen(last, config.segment, Birth::at(NOW)).unwrap();
    assert_eq!(active.next_offset(), log.log_end_offset);
    active.append(&at_offset(one_record(), log.log_end_offset.get())).unwrap();
    active.seal().unwrap();
    batches(&log)
}
