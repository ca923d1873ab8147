//! The patterns of the guide and the examples, from eight threads.

use std::thread;

use alluvium_store::{Config, Consumer, ErrorKind, Log, Record, Store, StoredRecord, WhenFull};

use crate::support::{killed, kind, numbered, offsets, open, small_segments, values};

fn on_eight_threads(work: impl Fn(u64) + Sync) {
    let work = &work;
    thread::scope(|scope| (0..8).for_each(|index| drop(scope.spawn(move || work(index)))));
}

fn amount(record: &StoredRecord) -> i64 {
    record.value_str().unwrap().parse().unwrap()
}

fn sum_below(log: &Log, end: u64) -> i64 {
    log.records(..end).map(|it| amount(&it.unwrap())).sum()
}

#[test]
fn projections_into_one_table_read_their_own_writes() {
    let (_dir, store, _) = open();
    let table = store.log_with("table", small_segments(Config::compacted())).unwrap();
    on_eight_threads(|index| {
        let name = format!("events{index}");
        let events = store.log(&name).unwrap();
        events.append(numbered(0..40)).unwrap();
        let total = || table.latest(&name).unwrap().as_ref().map_or(0, amount);
        let projection = events.consumer("table").unwrap();
        for event in projection.records().map(Result::unwrap) {
            let update = [Record::new(&name, (total() + amount(&event)).to_string())];
            store.atomic().append(&table, update).ack(&projection, event.offset).commit().unwrap();
        }
        assert_eq!(total(), 780);
    });
    assert_eq!(table.end_offset(), 8 * 40 * 2);
}

#[test]
fn conditional_withdrawals_never_overdraw_and_a_lost_race_uses_no_offset() {
    let (_dir, store, account) = open();
    let payee = store.log("payee").unwrap();
    account.append([Record::unkeyed("60")]).unwrap();
    on_eight_threads(|_| {
        while let Some(end) = Some(account.end_offset()).filter(|it| sum_below(&account, *it) > 0) {
            let write = store.atomic().append(&payee, [Record::unkeyed("1")]);
            let error = write.append_at(&account, end, [Record::unkeyed("-1")]).commit().err();
            assert!(error.is_none_or(|it| it.kind() == ErrorKind::Conflict));
        }
    });
    assert_eq!(
        [&account, &payee].map(|it| (sum_below(it, u64::MAX), it.end_offset())),
        [(0, 121), (60, 120)]
    );
}

#[test]
fn workers_with_overlapping_batches_process_each_job_once() {
    let (_dir, store, done) = open();
    let config = Config::queue().max_bytes(8 << 20, WhenFull::Wait);
    let jobs = store.log_with("jobs", config).unwrap();
    jobs.append(numbered(0..300)).unwrap();
    let shared = jobs.consumer("pool").unwrap();
    on_eight_threads(|index| {
        let own = [shared.clone(), jobs.consumer("pool").unwrap()];
        let count = usize::try_from(index).unwrap() + 1;
        let worker = own.get(count % 3).unwrap_or(&shared);
        loop {
            let batch = offsets(worker.records().take(count));
            let Some(&last) = batch.last() else { return };
            let write = store.atomic().append(&done, numbered(batch[0]..last + 1));
            let error = write.ack(worker, last).commit().err();
            assert!(error.is_none_or(|it| it.kind() == ErrorKind::Conflict));
        }
    });
    assert_eq!(values(&done), (0..300).map(|it| it.to_string()).collect::<Vec<_>>());
}

#[test]
fn a_worker_that_ignores_a_conflict_cannot_skip_a_record() {
    let (_dir, store, log) = open();
    log.append(numbered(0..9)).unwrap();
    let [one, other] = [(); 2].map(|()| log.consumer("c").unwrap());
    assert_eq!([&one, &other].map(|it| it.records().count()), [9, 9]);
    let ack = |worker: &Consumer, offset| store.atomic().ack(worker, offset).commit();
    ack(&one, 2).unwrap();
    let overlap = store.atomic().ack_range(&other, 2..=8).commit();
    assert_eq!([ack(&other, 4), ack(&other, 8), overlap].map(kind), [ErrorKind::Conflict; 3]);
    store.atomic().ack_range(&other, 3..=8).commit().unwrap();
}

#[test]
fn only_a_consumer_that_loses_a_record_gets_out_of_range() {
    for by_retention in [false, true] {
        let (_dir, store, log) = open();
        let [early, late, _idle] = ["early", "late", "idle"].map(|it| log.consumer(it).unwrap());
        store.atomic().append(&log, numbered(0..1)).commit().unwrap();
        log.transaction().append(numbered(0..3)).unwrap();
        early.ack(0).unwrap();
        let mut tail = early.tail();
        if by_retention {
            store.log_with("log", Config::new().retention_bytes(0)).unwrap();
            store.run_maintenance().unwrap();
            store.log_with("log", Config::new()).unwrap();
        } else {
            log.trim(6).unwrap();
        }
        late.ack(0).unwrap();
        assert_eq!((log.start_offset(), log.append(numbered(0..1)).unwrap()), (6, 6));
        assert_eq!(tail.next().unwrap().unwrap().offset, 6);
        let copy = killed(&store);
        let log = Store::open(&copy).unwrap().log("log").unwrap();
        let read = |name| log.consumer(name).unwrap().records();
        assert_eq!(["early", "late"].map(|it| offsets(read(it))), [[6], [6]]);
        assert_eq!(kind(read("idle").next().unwrap()), ErrorKind::OutOfRange);
    }
}

#[test]
fn finished_jobs_stay_deleted_without_their_consumer() {
    let (_dir, store, _) = open();
    let jobs = store.log_with("jobs", Config::queue()).unwrap();
    jobs.append(numbered(0..5)).unwrap();
    jobs.consumer("c").unwrap().ack(2).unwrap();
    store.run_maintenance().unwrap();
    jobs.delete_consumer("c").unwrap();
    let copy = killed(&store);
    assert_eq!(values(&Store::open(&copy).unwrap().log("jobs").unwrap()), ["3", "4"]);
}

#[test]
fn a_backup_is_one_instant_of_logs_that_are_trimmed_and_truncated() {
    let ((_dir, store, _), backups) = (open(), tempfile::tempdir().unwrap());
    let logs = ["one", "two"].map(|it| store.log_with(it, small_segments(Config::new())).unwrap());
    let write = || {
        for turn in 0..30_u64 {
            let record = || [Record::new(turn.to_string(), vec![0; 6_000])];
            store.atomic().append(&logs[0], record()).append(&logs[1], record()).commit().unwrap();
            logs[0].trim(2 * turn.saturating_sub(4)).unwrap();
            logs[1].truncate(logs[1].append(numbered(0..2)).unwrap()).unwrap();
        }
    };
    thread::scope(|scope| {
        let writer = scope.spawn(write);
        for number in (0..).take_while(|it| *it == 0 || !writer.is_finished()) {
            let path = backups.path().join(number.to_string());
            store.backup(&path).unwrap();
            let copy = Store::open(&path).unwrap();
            let keys = |name| copy.log(name).unwrap().records(..).filter_map(|it| it.unwrap().key);
            assert_eq!(keys("one").max_by_key(Vec::len), keys("two").max_by_key(Vec::len));
        }
    });
}

#[test]
fn an_overlap_is_refused_after_a_peek_and_after_a_read_of_the_log_itself() {
    let (_dir, store, log) = open();
    log.append(numbered(0..10)).unwrap();
    let [first, peeking, direct] = [(); 3].map(|()| log.consumer("c").unwrap());
    assert_eq!([peeking.records(), log.records(direct.position()..)].map(Iterator::count), [10; 2]);
    first.ack(4).unwrap();
    assert_eq!(offsets(peeking.records().take(1)), [5]);
    for worker in [&peeking, &direct] {
        assert_eq!(kind(store.atomic().ack(worker, 9).commit()), ErrorKind::Conflict);
    }
}

#[test]
fn an_overlap_is_refused_if_each_call_opens_the_consumer() {
    let (_dir, store, log) = open();
    log.append(numbered(0..10)).unwrap();
    let consumer = || log.consumer("c").unwrap();
    let ack = |offset| store.atomic().ack(&consumer(), offset).commit();
    assert_eq!(consumer().records().count(), 10);
    ack(1).and_then(|_| ack(3)).unwrap();
    thread::scope(|scope| drop(scope.spawn(|| ack(5).unwrap())));
    assert_eq!(kind(ack(9)), ErrorKind::Conflict);
    assert_eq!(offsets(consumer().records()), [6, 7, 8, 9]);
    ack(9).unwrap();
}

#[test]
fn a_late_acknowledgement_does_not_hide_the_overlap_of_another_worker() {
    let (_dir, store, log) = open();
    log.append(numbered(0..5)).unwrap();
    let fast = log.consumer("c").unwrap();
    let (late, slow) = (fast.clone(), fast.clone());
    for (worker, count) in [(&fast, 1), (&late, 1), (&slow, 3)] {
        assert_eq!(worker.records().take(count).count(), count);
    }
    fast.ack(0).unwrap();
    drop(fast.records());
    late.ack(0).unwrap();
    assert_eq!(kind(store.atomic().ack(&slow, 2).commit()), ErrorKind::Conflict);
}
