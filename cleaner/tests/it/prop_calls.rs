//! Compaction with arbitrary arguments, also wrong ones, never changes the committed table.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::{CleanOptions, clean, clean_log};
use alluvium_log_manager::tasks::Inline;
use alluvium_log_manager::{Copies, Isolation, Log, LogConfig, ReadOptions};
use alluvium_record_format::{BatchBuilder, BatchSettings, EndTxnMarker, SimpleRecord, TxnOutcome};
use alluvium_recovery::{LoadConfig, load};
use alluvium_segment::{ActiveSegment, Birth, DirLock, FilePool, PartitionDir, Segment};
use proptest::prelude::*;

fn open(root: &Path) -> Log {
    let config =
        LogConfig::from_properties([("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
    let options = Log::options().copies(Copies::Sole).background(Arc::new(Inline::default()));
    options.config(config.unwrap()).open(root.join("t-0")).unwrap()
}

fn clean_carelessly(mut segments: Vec<Arc<Segment>>, end: i64, mistake: u8) -> bool {
    let mut options =
        CleanOptions::new(0.into(), end.into(), i64::from(mistake).into()).delete_retention_ms(0);
    match mistake % 8 {
        0 => drop(segments.remove(usize::from(mistake / 8) % segments.len())),
        1 => segments.reverse(),
        2 => options = options.aborted(Vec::new()),
        _ => {}
    }
    clean(&segments, &options).is_ok() || mistake % 8 < 3
}

fn clean_closed(root: &Path, end: i64, mistake: u8, has_writer: bool) {
    let lock = DirLock::acquire(root).unwrap();
    let dir = PartitionDir::open(&root.join("t-0"), &lock, &FilePool::new(16)).unwrap();
    let config = LoadConfig::new(0.into());
    let segments = load(&dir, &config, &mut |_| ControlFlow::Continue(())).unwrap().segments;
    let last = segments.last().cloned().filter(|_| has_writer);
    let active =
        last.map(|it| ActiveSegment::reopen(it, config.segment, Birth::default()).unwrap());
    assert!(clean_carelessly(segments, end, mistake));
    assert!(active.is_none_or(|it| !it.seal().unwrap().is_deleted()));
}

/// The key and value of each record, and whether its transaction is open.
type Records = Vec<(u8, Option<u8>, bool)>;

fn append(log: &Log, records: &mut Records, call: u8, number: u8) {
    let (settings, is_open) = (BatchSettings::new(log.log_end_offset()).lenient(true), call > 3);
    let in_txn = settings.producer(7.into(), 0.into(), Some(0.into())).transactional(true);
    let mut builder = BatchBuilder::new(if is_open { in_txn } else { settings });
    if call == 6 {
        let outcome = if number < 128 { TxnOutcome::Abort } else { TxnOutcome::Commit };
        builder.reset(BatchSettings::end_txn(log.log_end_offset(), 7.into(), 0.into()));
        builder.append_control(None, &EndTxnMarker::new(outcome, 0).into()).unwrap();
        records.retain_mut(|it| !std::mem::take(&mut it.2) || outcome == TxnOutcome::Commit);
    } else {
        let (key, value) = ([number % 3], (number % 4 != 1).then_some([number]));
        let record = SimpleRecord::new().key(&key).timestamp((i64::from(number) - 50).into());
        builder.append(&value.as_ref().map_or(record, |it| record.value(it))).unwrap();
        records.push((key[0], value.map(|it| it[0]), is_open));
    }
    log.append_as_follower(builder.finish().unwrap(), 0.into()).unwrap();
    log.advance_high_watermark().unwrap();
}

fn table(records: impl Iterator<Item = (u8, Option<u8>)>) -> Vec<(u8, u8)> {
    records.collect::<BTreeMap<_, _>>().into_iter().filter_map(|it| Some((it.0, it.1?))).collect()
}

fn check(calls: Vec<(u8, i64, u8)>) {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, mut records) = (open(dir.path()), Records::new());
    for (call, step, number) in calls.into_iter().chain([(6, 0, 0), (7, 0, 0), (9, 0, 0)]) {
        let end = log.log_end_offset().get();
        match call {
            0..7 => append(&log, &mut records, call, number),
            7 | 8 => _ = log.roll().unwrap(),
            9 => _ = clean_log(&log).unwrap(),
            10 => _ = clean_carelessly(log.cleaning().view().unwrap().segments, end + step, number),
            _ => {
                log.close().unwrap();
                drop(log);
                clean_closed(dir.path(), end + step, number, call == 11);
                log = open(dir.path());
                assert_eq!(log.log_end_offset().get(), end);
            }
        }
        let found = log.reader(ReadOptions::new().isolation(Isolation::TxnCommitted)).into_iter();
        let found =
            found.map(Result::unwrap).map(|it| (it.key.unwrap()[0], it.value.map(|it| it[0])));
        assert_eq!(
            table(found),
            table(records.iter().take_while(|it| !it.2).map(|it| (it.0, it.1))),
            "after call {call}"
        );
    }
    assert!(log.reader(ReadOptions::new().isolation(Isolation::LogEnd)).into_iter().count() <= 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn no_call_changes_the_committed_values(
        calls in prop::collection::vec((0..13_u8, -4..3_i64, any::<u8>()), 0..40),
    ) {
        check(calls);
    }
}

#[test]
fn an_abort_hides_the_records_from_before_and_after_a_reopen() {
    check(vec![(4, 0, 0), (4, 0, 0), (11, 0, 0), (4, 0, 86)]);
}
