//! Every time lookup finds the same record as a scan of the whole log.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use alluvium_cleaner::clean_log;
use alluvium_log_manager::tasks::Inline;
use alluvium_log_manager::{
    Copies, Isolation, LeaderRequest, Log, LogConfig, OffsetQuery, ReadOptions, RecordReader,
};
use alluvium_record_format::{BatchBuilder, BatchSettings, SimpleRecord, Timestamp};
use fastrand::Rng;
use proptest::prelude::*;

/// Opens the log with a random index interval and index size.
fn open(dir: &Path, copies: Copies, rng: &mut Rng) -> Log {
    let config = LogConfig::from_properties([
        ("cleanup.policy", "compact"),
        ("index.interval.bytes", rng.choice(["0", "4096", "4096", "20000", "90000"]).unwrap()),
        ("segment.index.bytes", rng.choice(["600", "65536", "65536"]).unwrap()),
    ]);
    let options = Log::options().copies(copies).background(Arc::new(Inline::default()));
    options.config(config.unwrap()).open(dir).unwrap()
}

/// Appends a run of batches whose times rise, are equal, are old, or are old with a few spikes.
fn append(log: &Log, now: &mut i64, rng: &mut Rng) {
    let (kind, is_leader, mut follower) = (rng.u8(..4), rng.bool(), Vec::new());
    let mut next = log.log_end_offset().get();
    for _ in 0..rng.choice([1, 3, 30, 70]).unwrap() {
        let base = if is_leader { 0 } else { next };
        let mut batch = BatchBuilder::new(BatchSettings::new(base.into()).leader_epoch(0.into()));
        for _ in 0..rng.u8(1..4) {
            let is_live = kind == 0 || (kind == 3 && rng.u8(..40) == 0);
            *now += if is_live { rng.i64(0..4) } else { 0 };
            let time = if is_live || kind == 1 { *now } else { rng.i64(0..=*now) };
            let (key, value) = (rng.u16(..2000).to_be_bytes(), vec![0; rng.usize(..3000)]);
            let record = SimpleRecord::new().key(&key).value(&value).timestamp(time.into());
            batch.append(&record).unwrap();
            next += 1;
        }
        let bytes = batch.finish_mut().unwrap();
        if is_leader {
            log.append_as_leader(bytes, LeaderRequest::new(0.into())).unwrap();
        } else {
            follower.extend_from_slice(bytes);
        }
    }
    if !is_leader {
        log.append_as_follower(&follower, 0.into()).unwrap();
    }
}

fn compare(log: &Log, dir: &Path, rng: &mut Rng) {
    let records =
        log.reader(ReadOptions::new().isolation(Isolation::LogEnd)).into_iter().map(Result::unwrap);
    let records: Vec<_> = records.map(|it| (it.offset, it.timestamp.unwrap().get())).collect();
    // The result changes only at a new maximum.
    let (mut targets, mut largest) = (BTreeSet::from([0]), -1);
    for (_, time) in &records {
        largest = largest.max(*time);
        targets.extend([largest, largest + 1]);
    }
    let first = |time| records.iter().find(|it| it.1 >= time).map(|it| it.0);
    let find = |query| log.offset_for(query).unwrap().map(|it| it.offset);
    assert_eq!(find(OffsetQuery::MaxTimestamp), first(largest));
    for time in targets.iter().copied().map(Timestamp::new) {
        assert_eq!(find(OffsetQuery::AtOrAfter(time)), first(time.get()), "{time}");
        if rng.usize(..targets.len()) < 8 {
            let reader = RecordReader::open(
                dir,
                ReadOptions::new().isolation(Isolation::LogEnd).since(time),
            )
            .unwrap();
            let found = reader.into_iter().next().map(|it| it.unwrap().offset);
            assert_eq!(found, first(time.get()), "{time} in the directory");
        }
    }
}

fn check(copies: Copies, calls: &[(u8, u64)]) {
    let root = tempfile::tempdir().unwrap();
    let (dir, mut now) = (&root.path().join("t-0"), 10);
    let mut log = open(dir, copies, &mut Rng::with_seed(calls[0].1));
    for &(call, seed) in calls {
        let rng = &mut Rng::with_seed(seed);
        match call {
            0 => _ = log.roll().unwrap(),
            1 => _ = clean_log(&log).unwrap(),
            2 => _ = log.hosting().advance_resume_point().unwrap(),
            3 => {
                let end = log.log_end_offset().get();
                log.truncate_to(rng.i64((end - 60).max(0)..=end).into()).unwrap();
            }
            4 => {
                let segment = rng.choice(log.cleaning().view().unwrap().segments).unwrap();
                segment.rebuild_indexes().unwrap();
            }
            5..=7 => {
                let base = rng.choice(log.segments()).unwrap().0.get();
                if rng.bool() {
                    log.close().unwrap();
                } else {
                    log.hosting().abandon();
                }
                drop(log);
                let kind = rng.choice(["index", "timeindex"]).unwrap();
                let index = dir.join(format!("{base:020}.{kind}"));
                if call == 7 && index.exists() {
                    std::fs::remove_file(index).unwrap();
                }
                log = open(dir, copies, rng);
            }
            _ => append(&log, &mut now, rng),
        }
        log.advance_high_watermark().unwrap();
        log.checkpoint().unwrap();
        compare(&log, dir, rng);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_time_lookup_agrees_with_a_scan(
        is_sole in any::<bool>(),
        calls in prop::collection::vec((0..16_u8, any::<u64>()), 1..24),
    ) {
        check(if is_sole { Copies::Sole } else { Copies::Replicated }, &calls);
    }
}
