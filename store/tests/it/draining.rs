//! Logs at their size cap or on a full disk keep moving.

use std::task::{Context, Waker};
use std::{fs, thread};

use alluvium_store::{Config, Consumer, ErrorKind, Log, LogStatus, Record, Store, WhenFull};

use crate::support::{disk_bytes, eventually, kind, offsets, open, open_busy};

const CAP: u64 = 8 << 20;

fn job() -> [Record<'static>; 1] {
    [Record::unkeyed(vec![7; 100_000])]
}

fn full_queue(store: &Store, name: &str) -> Log {
    let open = |policy| store.log_with(name, Config::queue().max_bytes(CAP, policy)).unwrap();
    let queue = open(WhenFull::Fail);
    queue.consumer("c").unwrap();
    while queue.append(job()).is_ok() {}
    open(WhenFull::Wait)
}

fn status(store: &Store, name: &str) -> LogStatus {
    store.health().logs.into_iter().find(|it| it.name == name).unwrap()
}

#[test]
fn a_worker_requeues_every_job_within_the_cap() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_busy(&dir);
    for name in ["atomic", "plain"] {
        let queue = full_queue(&store, name);
        let (worker, count) = (queue.consumer("c").unwrap(), queue.records(..).count());
        for offset in worker.tail().take(2 * count).map(|it| it.unwrap().offset) {
            if name == "atomic" {
                store.atomic().append(&queue, job()).ack(&worker, offset).commit().unwrap();
            } else {
                queue.append(job()).and_then(|_| worker.ack(offset)).unwrap();
            }
            assert!(disk_bytes(&store, name) <= CAP);
        }
        assert_eq!(worker.records().count(), count);
    }
}

#[test]
fn a_plain_requeue_succeeds_where_a_producer_fails() {
    let (_dir, store, _) = open();
    full_queue(&store, "queue");
    let queue = store.log_with("queue", Config::queue().max_bytes(CAP, WhenFull::Fail)).unwrap();
    let worker = queue.consumer("c").unwrap();
    let jobs = worker.tail().take(30);
    assert_eq!(kind(queue.append(job())), ErrorKind::Full);
    let requeue = |offset| queue.append(job()).and_then(|_| worker.ack(offset)).unwrap();
    thread::scope(|scope| drop(scope.spawn(|| jobs.for_each(|it| requeue(it.unwrap().offset)))));
    assert!(disk_bytes(&store, "queue") <= CAP);
}

#[test]
fn a_worker_that_multiplies_its_job_gets_an_error_instead_of_waiting_for_itself() {
    let (_dir, store, _) = open();
    let queue = full_queue(&store, "queue");
    let worker = queue.consumer("c").unwrap();
    assert_eq!(offsets(worker.records().take(2)), [0, 1]);
    let error = (0..100).find_map(|_| queue.append(job()).err()).unwrap();
    assert_eq!(error.kind(), ErrorKind::Full);
    worker.ack(0).unwrap();
    assert_eq!(kind(queue.append(job())), ErrorKind::Full);
    assert!(disk_bytes(&store, "queue") <= CAP);
}

#[cfg(feature = "tokio")]
#[test]
fn an_async_requeue_precedes_the_waiting_producers() {
    let (_dir, store, _) = open();
    let queue = full_queue(&store, "queue");
    let (worker, producer) = (queue.consumer("c").unwrap(), queue.clone());
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.spawn(async move { while producer.append_async(job()).await.is_ok() {} });
    let mut jobs = worker.stream();
    let task = runtime.spawn(async move {
        for _ in 0..100 {
            let offset = jobs.next().await.unwrap().unwrap().offset;
            queue.append_async(job()).await.unwrap();
            worker.ack_async(offset).await.unwrap();
        }
    });
    runtime.block_on(task).unwrap();
    assert!(disk_bytes(&store, "queue") <= CAP);
}

#[test]
fn one_thread_exchanges_groups_of_jobs_between_two_full_queues() {
    let (_dir, store, _) = open();
    let queues = ["one", "two"].map(|name| full_queue(&store, name));
    let workers = queues.each_ref().map(|it| it.consumer("c").unwrap());
    let before = queues.each_ref().map(|it| it.records(..).count());
    for from in [0, 1].repeat(20) {
        let group = offsets(workers[from].records().take(9));
        let write = store.atomic().append(&queues[1 - from], group.iter().flat_map(|_| job()));
        write.ack(&workers[from], group[8]).commit().unwrap();
    }
    assert_eq!(workers.map(|it| it.records().count()), before);
}

#[test]
fn a_waiting_write_fails_once_its_other_log_is_deleted() {
    let (_dir, store, log) = open();
    let write = store.atomic().append(&full_queue(&store, "queue"), job()).append(&log, job());
    let writer = thread::spawn(|| write.commit());
    eventually(|| status(&store, "queue").blocked_writers == 1);
    store.delete_log("log").unwrap();
    assert_eq!(kind(writer.join().unwrap()), ErrorKind::Closed);
}

#[test]
fn two_full_queues_exchange_their_jobs() {
    exchange_jobs(|store, to, worker, offset| {
        store.atomic().append(to, job()).ack(worker, offset).commit().unwrap();
    });
    exchange_jobs(|_, to, worker, offset| {
        to.append(job()).and_then(|_| worker.ack(offset)).unwrap();
    });
}

fn exchange_jobs(move_job: fn(&Store, &Log, &Consumer, u64)) {
    let (_dir, store, _) = open();
    let queues = ["one", "two"].map(|name| full_queue(&store, name));
    let forward = |from: &Log, to: &Log| {
        let worker = from.consumer("c").unwrap();
        for job_read in worker.tail().take(100) {
            move_job(&store, to, &worker, job_read.unwrap().offset);
        }
        // This worker frees no more segments, so the other's last jobs could wait forever.
        store.log_with(from.name(), Config::queue().max_bytes(2 * CAP, WhenFull::Wait)).unwrap();
    };
    let counts = || queues.each_ref().map(|it| it.consumer("c").unwrap().records().count());
    let before = counts();
    // This thread has read both queues. Until the first ack, its own append would wait for itself.
    thread::scope(|scope| {
        scope.spawn(|| forward(&queues[0], &queues[1]));
        scope.spawn(|| forward(&queues[1], &queues[0]));
    });
    assert_eq!(counts(), before);
}

#[test]
fn waiting_futures_show_in_the_health_and_dropped_ones_write_nothing() {
    let (_dir, store, log) = open();
    let queue = full_queue(&store, "queue");
    let write =
        |_| Box::pin(store.atomic().append(&log, job()).append(&queue, job()).commit_async());
    let mut futures: Vec<_> = (0..20).map(write).collect();
    for future in &mut futures {
        assert!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
    eventually(|| store.health().to_string().contains("blocked writers: 20"));
    futures.truncate(3);
    eventually(|| status(&store, "queue").blocked_writers == 3);
    assert_eq!(status(&store, "queue").consumers[0].lag, queue.end_offset());
    queue.consumer("c").unwrap().ack(queue.end_offset() - 1).unwrap();
    eventually(|| store.health().is_healthy());
    assert_eq!(offsets(log.records(..)), [0, 2, 4]);
}

#[test]
fn a_lower_cap_keeps_the_newest_records_and_no_aborted_one() {
    let (dir, store, log) = open();
    let mut written = Vec::new();
    for _ in 0..60 {
        written.push(log.append(job()).unwrap());
        log.transaction().append(job()).unwrap();
    }
    store.log_with("log", Config::new().max_bytes(CAP, WhenFull::DropOldest)).unwrap();
    written.push(log.append(job()).unwrap());
    assert!(log.size_bytes() > CAP / 2 && disk_bytes(&store, "log") <= CAP);
    let kept = &written[status(&store, "log").dropped_records.try_into().unwrap()..];
    assert_eq!(offsets(log.records(..)), kept);
    drop((store, log));
    assert_eq!(offsets(Store::open(&dir).unwrap().log("log").unwrap().records(..)), kept);
}

#[test]
fn a_ring_keeps_the_newest_records_on_a_full_disk() {
    let test = "draining::a_ring_keeps_the_newest_records_on_a_full_disk";
    if testkit::child::delegate_on("tmpfs", "size=12m", test) {
        return;
    }
    let (dir, store, _) = open();
    let ring = store.log_with("log", Config::new().max_bytes(CAP, WhenFull::DropOldest)).unwrap();
    (0..50).for_each(|_| _ = store.atomic().append(&ring, job()).commit().unwrap());
    fs::write(dir.path().join("filler"), vec![1; 12 << 20]).unwrap_err();
    for _ in 0..50 {
        ring.append(job()).unwrap();
        store.atomic().append(&ring, job()).commit().unwrap();
    }
    assert!(ring.records(..).count() >= 25);
}

#[test]
fn a_ring_far_below_its_cap_serves_eight_writers_on_a_full_disk() {
    let test = "draining::a_ring_far_below_its_cap_serves_eight_writers_on_a_full_disk";
    if testkit::child::delegate_on("tmpfs", "size=48m", test) {
        return;
    }
    for cap in [1 << 30, CAP] {
        let (dir, store, _) = open();
        let ring = |cap| store.log_with("log", Config::new().max_bytes(cap, WhenFull::DropOldest));
        let append = |ring: &Log, count| (0..count).for_each(|_| _ = ring.append(job()).unwrap());
        append(&ring(1 << 30).unwrap(), 200);
        fs::write(dir.path().join("filler"), vec![1; 48 << 20]).unwrap_err();
        let ring = ring(cap).unwrap();
        ring.append(job()).unwrap();
        assert!(ring.size_bytes() > cap.min(20_000_000) / 2);
        thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(|| append(&ring, 50)))));
        assert!(ring.size_bytes() > cap.min(20_000_000) / 2 && disk_bytes(&store, "log") <= cap);
        assert_eq!(offsets(ring.records(..)), (ring.start_offset()..601).collect::<Vec<_>>());
    }
}

#[test]
fn a_write_whose_marker_finds_the_disk_full_is_visible_whole() {
    let test = "draining::a_write_whose_marker_finds_the_disk_full_is_visible_whole";
    if testkit::child::delegate_on("tmpfs", "size=12m", test) {
        return;
    }
    // The sizes move the end of the file's last page across the record and its marker.
    for bytes in (3_760..3_920).step_by(20) {
        let (dir, store, one) = open();
        let two = store.log("two").unwrap();
        let record = |bytes| [Record::unkeyed(vec![0; bytes])];
        let write =
            |bytes| store.atomic().append(&one, record(1)).append(&two, record(bytes)).commit();
        write(1).unwrap();
        fs::write(dir.path().join("filler"), vec![1; 12 << 20]).unwrap_err();
        let count = 1 + usize::from(write(bytes).is_ok());
        assert_eq!([&one, &two].map(|it| offsets(it.records(..)).len()), [count; 2]);
        for log in [&one, &two] {
            assert_eq!(log.readable_end_offset(), log.end_offset());
        }
    }
}

#[cfg(feature = "tokio")]
#[test]
fn a_dropped_stream_releases_the_store() {
    let (dir, store, log) = open();
    let runtime =
        tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
    let (_entered, (_release, released)) = (runtime.enter(), std::sync::mpsc::channel::<()>());
    runtime.spawn_blocking(move || released.recv());
    let mut read = Box::pin(async move { log.stream(0).next().await });
    assert!(read.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop((read, store));
    Store::open(&dir).unwrap();
}

#[test]
fn a_cycle_stops_near_the_cap_for_an_idle_consumer() {
    let (_dir, store, _) = open();
    let config = || Config::queue().max_bytes(CAP, WhenFull::Fail);
    let queues =
        ["one", "two"].map(|it| store.log_with(full_queue(&store, it).name(), config()).unwrap());
    queues[0].consumer("idle").unwrap();
    for from in [0, 1].repeat(300) {
        let worker = queues[from].consumer("c").unwrap();
        for offset in offsets(worker.records().take(1)) {
            let moved =
                store.atomic().append(&queues[1 - from], job()).ack(&worker, offset).commit();
            assert!(moved.is_ok() || kind(moved) == ErrorKind::Full);
        }
    }
    assert!(queues[0].size_bytes() <= CAP);
}

#[test]
fn requeued_jobs_cannot_grow_without_limit() {
    let (_dir, store, _) = open();
    let queue = full_queue(&store, "queue");
    let worker = queue.consumer("c").unwrap();
    let grow = |offset| {
        let larger = [Record::unkeyed(vec![7; 1_000_000])];
        store.atomic().append(&queue, larger).ack(&worker, offset).commit().err()
    };
    assert_eq!(
        offsets(worker.records()).into_iter().find_map(grow).unwrap().kind(),
        ErrorKind::Full
    );
    assert!(queue.size_bytes() < 4 * CAP + (1 << 20));
}

#[test]
fn a_ring_of_one_small_segment_takes_new_records_on_a_full_disk() {
    let test = "draining::a_ring_of_one_small_segment_takes_new_records_on_a_full_disk";
    if testkit::child::delegate_on("tmpfs", "size=12m", test) {
        return;
    }
    let (dir, store, _) = open();
    let ring = store.log_with("log", Config::new().max_bytes(CAP, WhenFull::DropOldest)).unwrap();
    (0..5).for_each(|_| _ = ring.append(job()).unwrap());
    fs::write(dir.path().join("filler"), vec![1; 12 << 20]).unwrap_err();
    (0..30).for_each(|_| _ = ring.append(job()).unwrap());
    assert_eq!(ring.last(1).unwrap()[0].offset, 34);
}

#[test]
fn a_reader_of_the_directory_counts_no_deleted_record_as_lag() {
    let (dir, store, log) = open();
    log.consumer("c").unwrap();
    log.append(crate::support::numbered(0..10)).and_then(|_| log.trim(4)).unwrap();
    let (_, listed) = Store::open_read_only(&dir).unwrap().consumers().unwrap().remove(0);
    assert_eq!((listed[0].lag, listed), (6, status(&store, "log").consumers));
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn an_async_append_waits_for_a_job_of_its_own_task() {
    let (_dir, store, _) = open();
    let queue = full_queue(&store, "queue");
    let worker = queue.consumer("c").unwrap();
    worker.records().next().unwrap().unwrap();
    while queue.append(job()).is_ok() {}
    assert_eq!(kind(store.atomic().append(&queue, job()).commit()), ErrorKind::Full);
    let work = async {
        eventually(|| status(&store, "queue").blocked_for.as_millis() > 1500);
        worker.ack_async(queue.end_offset() - 1).await
    };
    let atomic = store.atomic().append(&queue, job()).commit_async();
    tokio::try_join!(queue.append_async(job()), atomic, work).unwrap();
    assert_eq!(worker.records().count(), 2);
}

#[test]
fn a_ring_drops_whole_transactions() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let config = Config::new().max_bytes(8 << 20, WhenFull::DropOldest);
    let ring = store.log_with("log", config).unwrap();
    for round in 0..120 {
        let mut transaction = ring.transaction();
        for key in ["debit", "credit"] {
            let value = vec![0; 100_000 - round * 7919 % 50_000];
            transaction.append([Record::new(key, value)]).unwrap();
        }
        transaction.commit().unwrap();
        let first = ring.records(..).next().unwrap().unwrap();
        assert_eq!(first.key_str(), Some("debit"), "round {round}");
    }
    assert!(ring.start_offset() > 0);
}
