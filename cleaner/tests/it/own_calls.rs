//! The calls for a log without replicas, from several threads, while the log changes and closes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use alluvium_cleaner::{CleanError, CleanOptions, clean, clean_log};
use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{
    AppendError, Copies, Durability, Log, LogConfig, LogError, Offset, OwnedRecord, ReadError,
    SimpleRecord,
};
use alluvium_record_format::{Entries, Position};

/// The appends after which the log closes.
const APPENDS: usize = 400;
const WRITERS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Roll,
    Retention,
    Compaction,
    Truncation,
}

struct Run {
    log: Log,
    changes: &'static [Change],
    /// The offset of each acknowledged value. A truncation lets two values have the same one.
    acknowledged: Mutex<BTreeMap<Vec<u8>, i64>>,
    /// The lowest offset that any truncation has named.
    truncated_from: AtomicI64,
    /// The number of changes that had an effect.
    effects: AtomicI64,
}

/// The records of one tail, and the error that ended it.
struct Tailed {
    from: i64,
    records: Vec<OwnedRecord>,
    error: Option<ReadError>,
}

impl Run {
    fn has(&self, change: Change) -> bool {
        self.changes.contains(&change)
    }

    /// Appends pairs of records with one key, so that compaction removes only the first of each.
    fn write(&self, writer: usize) {
        for number in 0.. {
            let key = format!("{writer}-{number}");
            let values = ["old", "new"].map(|it| format!("{it} {key:200}").into_bytes());
            let record = SimpleRecord::new().key(key.as_bytes());
            let first = match self.log.append_records(&values.each_ref().map(|it| record.value(it)))
            {
                Err(AppendError::Log { source: LogError::Closed { .. }, .. }) => return,
                appended => appended.unwrap().first_offset.unwrap().get(),
            };
            assert!(self.has(Change::Truncation) || self.log.high_watermark().get() >= first + 2);
            self.acknowledged.lock().unwrap().extend(values.into_iter().zip(first..));
        }
    }

    /// Starts a new tail after each error, until one ends with the log.
    fn follow(&self) -> Vec<Tailed> {
        let mut tails = Vec::new();
        loop {
            let from = self.log.log_start_offset();
            let mut tailed = Tailed { from: from.get(), records: Vec::new(), error: None };
            for record in self.log.tail(from) {
                match record {
                    Ok(record) => tailed.records.push(record),
                    Err(error) => tailed.error = Some(error),
                }
            }
            let is_last = match &tailed.error {
                None => true,
                Some(ReadError::OutOfRange { .. }) if self.has(Change::Retention) => false,
                Some(ReadError::Truncated { .. }) if self.has(Change::Truncation) => false,
                Some(error) => panic!("{error:?}"),
            };
            tails.push(tailed);
            if is_last {
                return tails;
            }
        }
    }

    fn read_ranges(&self) {
        loop {
            let end = self.log.high_watermark().get();
            let offsets = self.log.log_start_offset().get().max(end - 200)..end;
            match self.log.read_range(Offset::new(offsets.start)..Offset::new(end)) {
                Err(LogError::Closed { .. }) => return,
                Err(LogError::OffsetOutOfRange { .. })
                    if self.has(Change::Retention) || self.has(Change::Truncation) => {}
                slices => check_range(&slices.unwrap(), offsets),
            }
        }
    }

    fn change(&self, change: Change) {
        while self.log.hosting().check_open().is_ok() {
            let seen = self.log.version();
            let end = self.log.log_end_offset().get();
            let has_effect = match change {
                Change::Roll => self.log.roll().map(|_| true),
                Change::Retention => Ok(self.log.log_start_offset().get() > 0),
                Change::Compaction => match clean_log(&self.log) {
                    Err(CleanError::Log { source, .. }) => Err(source),
                    Err(_) if self.log.hosting().check_open().is_err() => return,
                    report => Ok(report.unwrap().counts.records_read > 0),
                },
                Change::Truncation if end > 20 && fastrand::u8(..4) == 0 => {
                    self.truncated_from.fetch_min(end - 4, Ordering::Relaxed);
                    self.log.truncate_to((end - 4).into())
                }
                Change::Truncation => Ok(false),
            };
            match has_effect {
                Err(LogError::Closed { .. }) => return,
                result => self
                    .effects
                    .fetch_or(i64::from(result.unwrap()) << change as u8, Ordering::Relaxed),
            };
            _ = self.log.wait_for_change(seen, None);
            thread::sleep(std::time::Duration::from_millis(2));
        }
    }

    /// Checks that each record is an acknowledged one, and that only compaction made a gap.
    fn check(&self, tails: &[Tailed]) {
        let acknowledged = self.acknowledged.lock().unwrap();
        for Tailed { from, records, error } in tails {
            let mut next = *from;
            for record in records {
                let offset = record.offset.get();
                assert_eq!(acknowledged.get(record.value.as_ref().unwrap()), Some(&offset));
                let is_compacted = self.has(Change::Compaction) && next % 2 == 0;
                assert!(offset == next || (is_compacted && offset == next + 1), "{next}..{offset}");
                next = offset + 1;
            }
            assert!(error.is_some() || next == self.log.log_end_offset().get(), "ended at {next}");
        }
        let intact =
            self.truncated_from.load(Ordering::Relaxed).min(self.log.log_end_offset().get());
        let below = acknowledged.values().filter(|it| **it < intact).count();
        assert_eq!(i64::try_from(below), Ok(intact));
        assert!(self.has(Change::Truncation) || below == acknowledged.len());
    }
}

/// Checks that the slices have every pair of the range, unless a truncation has outdated them.
fn check_range(slices: &[alluvium_log_manager::SegmentSlice], offsets: Range<i64>) {
    let mut bytes = Vec::new();
    for slice in slices {
        if let Err(error) = slice.read_to(&mut bytes) {
            return assert!(slice.is_truncated(), "{error}");
        }
    }
    let batches = Entries::new(&bytes, Position::new(0)).map(Result::unwrap);
    let last: Vec<_> =
        batches.map(|it| it.verify_crc().map(|()| it.last_offset().get()).unwrap()).collect();
    assert_eq!(last, offsets.filter(|it| it % 2 == 1).collect::<Vec<_>>());
}

fn run(changes: &'static [Change], durability: Durability) {
    let disk = tempfile::tempdir().unwrap();
    let limit = if changes.contains(&Change::Retention) { "30000" } else { "-1" };
    let config = [
        ("cleanup.policy", "compact,delete"),
        ("retention.bytes", limit),
        ("file.delete.delay.ms", "0"),
        // Compaction would otherwise merge the log into one segment, which retention keeps.
        ("internal.segment.bytes", "16384"),
    ];
    let options = Log::options().config(LogConfig::from_properties(config).unwrap());
    let options = options.copies(Copies::Sole).durability(durability);
    let log = options.clone().open(disk.path().join("orders-0")).unwrap();
    log.retain_in_background(1);
    let (acknowledged, effects) = Default::default();
    let run = Run { log, changes, acknowledged, truncated_from: i64::MAX.into(), effects };
    let all_effects: i64 = changes.iter().map(|it| 1 << *it as u8).sum();
    let tails = thread::scope(|scope| {
        let run = &run;
        let mut others: Vec<_> =
            (0..WRITERS).map(|it| scope.spawn(move || run.write(it))).collect();
        others.extend(changes.iter().map(|it| scope.spawn(|| run.change(*it))));
        others.extend([(); 2].map(|()| scope.spawn(|| run.read_ranges())));
        let tails = [(); 2].map(|()| scope.spawn(|| run.follow()));
        let is_done = || {
            run.acknowledged.lock().unwrap().len() >= 2 * APPENDS
                && run.effects.load(Ordering::Relaxed) == all_effects
        };
        // A thread that has ended has panicked.
        while !is_done() && !others.iter().any(thread::ScopedJoinHandle::is_finished) {
            thread::sleep(std::time::Duration::from_millis(1));
        }
        run.log.close().unwrap();
        tails.map(|it| it.join().unwrap())
    });
    for tails in &tails {
        run.check(tails);
    }
    let end = run.log.log_end_offset();
    drop(run);
    assert_eq!(options.open(disk.path().join("orders-0")).unwrap().high_watermark(), end);
}

fn run_both_modes(changes: &'static [Change]) {
    for durability in [Durability::PageCache, Durability::GroupCommit] {
        run(changes, durability);
    }
}

#[test]
fn during_rolls() {
    run_both_modes(&[Change::Roll]);
}

#[test]
fn during_retention() {
    run_both_modes(&[Change::Roll, Change::Retention]);
}

#[test]
fn during_compaction() {
    run_both_modes(&[Change::Roll, Change::Compaction]);
}

#[test]
fn during_truncations() {
    run_both_modes(&[Change::Roll, Change::Truncation]);
}

#[test]
fn during_every_change() {
    run_both_modes(&[Change::Roll, Change::Retention, Change::Compaction, Change::Truncation]);
}

#[test]
fn a_compaction_runs_the_retention_pass_that_it_or_a_move_has_delayed() {
    let (disk, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(1_000.into())));
    let tasks = Arc::new(TaskQueue::new(Arc::clone(&clock) as _));
    let config = [("cleanup.policy", "compact,delete"), ("retention.ms", "10")];
    let options = Log::options().config(LogConfig::from_properties(config).unwrap());
    let options = options.clock(Arc::clone(&clock) as _).background(Arc::clone(&tasks) as _);
    let log = options.copies(Copies::Sole).open(disk.path().join("orders-0")).unwrap();
    log.append_records(&[SimpleRecord::new().key(b"k").value(b"v")]).unwrap();
    log.retain_in_background(100);
    clock.advance_ms(100);
    clean_log(&log).unwrap();
    assert_eq!(log.log_start_offset().get(), 0);

    let frozen = log.hosting().freeze();
    tasks.run_due();
    drop(frozen);
    assert_eq!(log.log_start_offset().get(), 0);
    clean_log(&log).unwrap();
    assert_eq!(log.log_start_offset().get(), 1);

    log.append_records(&[SimpleRecord::new().key(b"k").value(b"v")]).unwrap();
    let pass = log.cleaning().begin();
    clock.advance_ms(100);
    tasks.run_due();
    assert_eq!(log.log_start_offset().get(), 1);
    drop(pass);
    assert_eq!(log.log_start_offset().get(), 2);
}

#[test]
fn a_roll_that_recreates_the_empty_active_segment_does_not_fail_a_compaction() {
    let disk = tempfile::tempdir().unwrap();
    let config = LogConfig::from_properties([("cleanup.policy", "compact")]).unwrap();
    let options = Log::options().config(config).copies(Copies::Sole);
    let log = options.open(disk.path().join("orders-0")).unwrap();
    log.append_records(&[SimpleRecord::new().key(b"k").value(b"v"); 2]).unwrap();
    let (end, view) = (log.roll().unwrap(), log.cleaning().view().unwrap());
    log.roll().and_then(|_| log.hosting().delete_pending_files()).unwrap();
    let options = CleanOptions::new(0.into(), end, log.now()).high_watermark(end).dry_run(true);
    assert_eq!(clean(&view.segments, &options).unwrap().counts.records_written, 1);
}
