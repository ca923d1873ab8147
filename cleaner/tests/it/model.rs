//! A reference model of a log under appends, compaction and crashes.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use alluvium_cleaner::{CleanError, CleanOptions, CleanReport, Cleaner, CleanerConfig, Offline};
use alluvium_record_format::{
    BatchSettings, Codec, Offset, ProducerEpoch, ProducerId, Sequence, TxnOutcome,
};
use alluvium_segment::{FileKind, Io, SegmentFileName, Suffix};
use alluvium_sparse_index::AbortedTxn;
use tempfile::TempDir;

use crate::crash::{Crash, start};
use crate::support::{
    Fixture, Found, NOW, RETENTION, aborted, batch_of, each_batch, marker, options_at, records_of,
};

/// The parameters of one compaction run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pass {
    /// Time since the previous run.
    pub(crate) after_ms: i64,
    /// Capacity of the offset map.
    pub(crate) map_keys: usize,
    /// Number of trailing segments excluded from the run.
    pub(crate) spared: usize,
}

/// The parameters of a simulated crash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stop {
    /// Number of modifying system calls before the crash.
    pub(crate) changes: usize,
    /// Whether recovery scans the whole log.
    pub(crate) is_unclean: bool,
}

type Pairs = Vec<(String, Option<String>)>;

pub(crate) struct Model {
    fixture: Fixture,
    crash: Arc<Crash>,
    log_dir: TempDir,
    /// Base offsets of all segments ever written, and of the next one.
    bases: Vec<i64>,
    next: i64,
    pending: Vec<Vec<u8>>,
    pending_aborted: Vec<AbortedTxn>,
    /// Records of open transactions, by producer and offset.
    open: BTreeMap<i64, BTreeMap<i64, Pairs>>,
    /// Offset and value of the last committed record of each key.
    last: BTreeMap<Vec<u8>, (i64, Option<Vec<u8>>)>,
    now: i64,
    dirty: i64,
    /// Time of the run that first saw each tombstone, by offset.
    seen: BTreeMap<i64, i64>,
}

impl Model {
    pub(crate) fn new() -> Self {
        let log_dir = tempfile::tempdir().unwrap();
        fs::create_dir(log_dir.path().join("t-0")).unwrap();
        let crash = Arc::new(Crash { left: AtomicUsize::new(usize::MAX) });
        let fixture = Fixture::at(log_dir.path(), Io::with_hook(Arc::clone(&crash) as _));
        Self {
            fixture,
            crash,
            log_dir,
            bases: vec![0],
            next: 0,
            pending: Vec::new(),
            pending_aborted: Vec::new(),
            open: BTreeMap::new(),
            last: BTreeMap::new(),
            now: NOW,
            dirty: 0,
            seen: BTreeMap::new(),
        }
    }

    pub(crate) fn batch(&mut self, codec: Codec, pairs: &[(u8, bool)]) {
        let first = self.next;
        let settings = BatchSettings::new(Offset::new(first)).codec(codec);
        let pairs = self.append(settings, pairs);
        self.commit(first, &pairs);
    }

    pub(crate) fn in_transaction(&mut self, id: i64, codec: Codec, pairs: &[(u8, bool)]) {
        let first = self.next;
        let settings = BatchSettings::new(Offset::new(first))
            .codec(codec)
            .producer(ProducerId::new(id), ProducerEpoch::new(0), Some(Sequence::new(0)))
            .transactional(true);
        let pairs = self.append(settings, pairs);
        self.open.entry(id).or_default().insert(first, pairs);
    }

    /// Ends the transaction of a producer, if it has one.
    pub(crate) fn end(&mut self, id: i64, commits: bool) {
        let Some(batches) = self.open.remove(&id) else { return };
        let outcome = if commits { TxnOutcome::Commit } else { TxnOutcome::Abort };
        self.pending.push(marker(self.next, id, outcome));
        if commits {
            for (first, pairs) in &batches {
                self.commit(*first, pairs);
            }
        } else {
            let (first, last) = (*batches.first_key_value().unwrap().0, self.next);
            // The last stable offset after this abort. Earlier transactions may still be open.
            let stable = self.first_open().unwrap_or(last + 1);
            self.pending_aborted.push(aborted(id, first, last, stable));
        }
        self.next += 1;
    }

    pub(crate) fn roll(&mut self) {
        let base = self.end_of_segments();
        if self.next == base {
            return;
        }
        let segment = self.fixture.sealed(base, &std::mem::take(&mut self.pending));
        for txn in self.pending_aborted.drain(..) {
            segment.append_aborted(txn).unwrap();
        }
        self.bases.push(self.next);
    }

    pub(crate) fn clean(&mut self, pass: Pass) {
        let (before, options, end) = self.prepare(pass);
        let spared = self.files_from(end);
        let report = self.run(pass, &options).unwrap();
        assert!(report.next_dirty_offset.get() > self.dirty || self.dirty == end);
        self.dirty = report.next_dirty_offset.get();
        assert!(self.dirty <= end);
        assert_eq!(self.files_from(end), spared, "above {end}");
        self.check(&before);
    }

    /// Compacts until a simulated crash, then recovers the log.
    pub(crate) fn crash(&mut self, pass: Pass, stop: Stop) {
        let (before, options, end) = self.prepare(pass);
        if before.is_empty() {
            return;
        }
        let spared = self.files_from(end);
        let changes = stop.changes;
        let outcome = self.run_to(changes, pass, &options);
        let io = Io::with_hook(Arc::clone(&self.crash) as _);
        let log_dir = self.log_dir.path().to_owned();
        // Drop the old fixture to release the directory lock.
        self.fixture = Fixture::new();
        self.fixture = start(&log_dir, io, self.end_of_segments(), stop.is_unclean);
        // Only a completed run advances the checkpoint.
        if let Ok(report) = outcome {
            self.dirty = report.next_dirty_offset.get();
        }
        assert_eq!(self.logs_from(end), logs_of(spared), "above {end}");
        let is_leftover = |name: &String| {
            let suffix = SegmentFileName::parse(name).map(|name| name.suffix);
            matches!(suffix, Some(Suffix::Cleaned | Suffix::Swap))
        };
        assert!(!self.fixture.names().iter().any(is_leftover), "{:?}", self.fixture.names());
        self.check(&before);
    }

    fn append(&mut self, settings: BatchSettings, pairs: &[(u8, bool)]) -> Pairs {
        let name = |(at, (key, has_value)): (i64, &(u8, bool))| {
            (format!("key-{key}"), has_value.then(|| format!("value-{at}")))
        };
        let pairs: Pairs = (self.next..).zip(pairs).map(name).collect();
        let borrowed: Vec<_> =
            pairs.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
        self.pending.push(batch_of(settings, &borrowed));
        self.next += i64::try_from(pairs.len()).unwrap();
        pairs
    }

    /// Commits the records starting at `first`. For each key, the highest offset wins.
    fn commit(&mut self, first: i64, pairs: &[(String, Option<String>)]) {
        for (offset, (key, value)) in (first..).zip(pairs) {
            let last = self.last.entry(key.clone().into()).or_insert((-1, None));
            if offset > last.0 {
                *last = (offset, value.clone().map(Into::into));
            }
        }
    }

    /// Advances the clock. Returns the current records, the options and the first uncleanable
    /// offset.
    fn prepare(&mut self, pass: Pass) -> (Vec<Found>, CleanOptions, i64) {
        self.roll();
        self.now += pass.after_ms;
        let stable = self.stable();
        // List the segments on disk, since a crashed run may have merged some.
        let segments = self.fixture.segments();
        let mut bases: Vec<i64> = segments.iter().map(|it| it.base_offset().get()).collect();
        bases.push(self.end_of_segments());
        let spared = bases.iter().rev().nth(pass.spared).copied().unwrap_or(0);
        // The segment in which an open transaction starts is uncleanable.
        let whole = |base: &i64| *base <= spared.min(stable);
        let end = bases.iter().copied().filter(whole).max().unwrap_or(0).max(self.dirty);
        let options = options_at(self.dirty, end, self.now)
            .segment_bytes(600)
            .high_watermark(Offset::new(self.end_of_segments()));
        (self.fixture.records(), options, end)
    }

    fn run(&self, pass: Pass, options: &CleanOptions) -> Result<CleanReport, CleanError> {
        self.run_to(usize::MAX, pass, options)
    }

    /// Compacts, crashing after `changes` modifying system calls.
    fn run_to(
        &self,
        changes: usize,
        pass: Pass,
        options: &CleanOptions,
    ) -> Result<CleanReport, CleanError> {
        let memory = CleanerConfig::new().map_bytes(pass.map_keys * 24).load_factor(1.0);
        let segments = self.fixture.segments();
        self.crash.left.store(changes, Ordering::Relaxed);
        let outcome = Cleaner::new(memory).clean(&segments, options, &mut Offline);
        drop(segments);
        self.crash.left.store(usize::MAX, Ordering::Relaxed);
        outcome
    }

    fn check(&mut self, before: &[Found]) {
        let has_value = |(key, (_, value)): (&Vec<u8>, &(i64, Option<Vec<u8>>))| {
            value.clone().map(|value| (key.clone(), value))
        };
        let expected: BTreeMap<_, _> = self.last.iter().filter_map(has_value).collect();
        // This reader counts open transactions as committed, so values are compared only when
        // none is open.
        if self.open.is_empty() {
            assert_eq!(self.fixture.values(), expected);
        }
        let after = self.fixture.records();
        assert!(after.is_sorted_by(|left, right| left.offset < right.offset));
        for record in &after {
            assert!(before.contains(record), "{record:?} is new");
        }
        for (key, (offset, value)) in &self.last {
            let is_there = || after.iter().any(|record| record.offset == *offset);
            assert!(value.is_none() || is_there(), "the last value of {key:?} was removed");
        }
        self.check_tombstones(before, &after);
        let end = self.fixture.batches().last().map(|batch| batch.1 + 1);
        assert!(end.is_none_or(|end| end == self.end_of_segments()), "ends at {end:?}");
    }

    /// Checks that a key's last tombstone survives for `RETENTION` after the run that first saw it.
    fn check_tombstones(&mut self, before: &[Found], after: &[Found]) {
        let horizons = self.horizons();
        for (offset, horizon) in &horizons {
            let first_seen = *self.seen.entry(*offset).or_insert(self.now);
            assert_eq!(*horizon, first_seen + RETENTION, "of the tombstone at {offset}");
        }
        for (key, (offset, value)) in &self.last {
            let is_it = |record: &Found| record.offset == *offset;
            if value.is_some() || !before.iter().any(is_it) || after.iter().any(is_it) {
                continue;
            }
            let first_seen = self.seen.get(offset).copied();
            let is_due = first_seen.is_some_and(|seen| self.now - seen >= RETENTION);
            assert!(is_due, "the tombstone of {key:?} was removed, first seen at {first_seen:?}");
        }
    }

    /// Returns the delete horizon of each tombstone that has one, by offset.
    fn horizons(&self) -> BTreeMap<i64, i64> {
        let mut found = BTreeMap::new();
        for segment in self.fixture.segments() {
            each_batch(&segment, |batch| {
                let Some(horizon) = batch.header().delete_horizon() else { return };
                let tombstones = records_of(batch).into_iter().filter(|it| it.value.is_none());
                found.extend(tombstones.map(|record| (record.offset, horizon.get())));
            });
        }
        found
    }

    /// Returns the last stable offset.
    fn stable(&self) -> i64 {
        self.first_open().unwrap_or(self.next)
    }

    fn first_open(&self) -> Option<i64> {
        let firsts = self.open.values().filter_map(BTreeMap::first_key_value);
        firsts.map(|(first, _)| *first).min()
    }

    fn end_of_segments(&self) -> i64 {
        *self.bases.last().unwrap()
    }

    /// Returns the files of the segments at or after `end`.
    fn files_from(&self, end: i64) -> BTreeMap<String, Vec<u8>> {
        let mut files = self.fixture.files();
        files.retain(|name, _| {
            SegmentFileName::parse(name).is_some_and(|name| name.offset.get() >= end)
        });
        files
    }

    /// Like `files_from`, without the indexes, which recovery may rebuild.
    fn logs_from(&self, end: i64) -> BTreeMap<String, Vec<u8>> {
        logs_of(self.files_from(end))
    }
}

fn logs_of(mut files: BTreeMap<String, Vec<u8>>) -> BTreeMap<String, Vec<u8>> {
    files.retain(|name, _| {
        let name = SegmentFileName::parse(name).unwrap();
        name.kind == FileKind::Log && name.suffix == Suffix::None
    });
    files
}
