//! Async and deferred appends.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use alluvium_log_manager::LeaderRequest;
use alluvium_record_format::LeaderEpoch;
use alluvium_store::{Config, Durability, ErrorKind, Log, Record, Store};
use testkit::block_on;

/// Polls a future once, and returns one with the same output.
fn start<T>(mut future: impl Future<Output = T> + Unpin) -> impl Future<Output = T> {
    let first = pin!(&mut future).poll(&mut Context::from_waker(Waker::noop()));
    async move {
        match first {
            Poll::Ready(output) => output,
            Poll::Pending => future.await,
        }
    }
}

fn keys(log: &Log) -> Vec<u64> {
    log.records(..).map(|it| it.unwrap().key_str().unwrap().parse().unwrap()).collect()
}

#[test]
fn appends_keep_the_order_of_their_first_poll_also_past_the_queue_limit() {
    let dir = tempfile::tempdir().unwrap();
    let log = Store::open(&dir).unwrap().log("log").unwrap();
    let records = |key: u64| {
        let bytes = if key.is_multiple_of(10) { 200_000 } else { 100 };
        let one = Record::new(key.to_string(), vec![7; bytes]).header("name", "value");
        [one, Record::new((key + 1).to_string(), "")]
    };
    let futures: Vec<_> = (0..2000).step_by(2).map(|key| log.append_async(records(key))).collect();
    let started: Vec<_> = futures.into_iter().map(start).collect();
    assert!(started.into_iter().map(|it| block_on(it).unwrap()).eq((0..2000).step_by(2)));
    assert_eq!(keys(&log), (0..2000).collect::<Vec<_>>());
    assert_eq!(log.get(1998).unwrap().unwrap().headers.len(), 1);
    assert_eq!(log.raw().durable_offset().get(), 2000);
}

#[test]
fn dropped_futures_cannot_grow_the_queue_without_bound() {
    /// Blocks the commit thread until the sender is dropped.
    struct Stall(std::sync::Mutex<std::sync::mpsc::Receiver<()>>, Thread);

    impl Wake for Stall {
        fn wake(self: Arc<Self>) {
            if thread::current().id() != self.1.id() {
                self.1.unpark();
                self.0.lock().unwrap().recv().unwrap_err();
            }
        }
    }

    let dir = tempfile::tempdir().unwrap();
    let log = Store::open(&dir).unwrap().log("log").unwrap();
    let (resume, stalled) = std::sync::mpsc::channel();
    let waker = Arc::new(Stall(stalled.into(), thread::current())).into();
    let _stalling = loop {
        let mut future = log.append_async([Record::new("0", "")]);
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            while future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                thread::park();
            }
            break future;
        }
    };
    let before = log.end_offset();
    for key in 0..200 {
        drop(start(log.append_async([Record::new(key.to_string(), vec![7; 100_000])])));
    }
    let last = start(log.append_async([Record::new("200", "")]));
    drop(resume);
    block_on(last).unwrap();
    // 84 of these fill 8 MiB.
    let kept = &keys(&log)[usize::try_from(before).unwrap()..];
    assert_eq!(kept, (0..84).chain([200]).collect::<Vec<_>>());
}

#[test]
fn an_invalid_append_fails_alone() {
    let dir = tempfile::tempdir().unwrap();
    let log = Store::open(&dir).unwrap().log_with("log", Config::compacted()).unwrap();
    let record = |key: u64| match key % 7 {
        0 => Record::unkeyed("no key"),
        _ => Record::new(key.to_string(), "value"),
    };
    let started: Vec<_> = (0..300).map(|key| start(log.append_async([record(key)]))).collect();
    for (key, future) in (0..).zip(started) {
        let failure = block_on(future).err().map(|error| error.kind());
        assert_eq!(failure, (key % 7 == 0).then_some(ErrorKind::InvalidInput));
    }
    assert_eq!(keys(&log), (0..300).filter(|key| key % 7 != 0).collect::<Vec<_>>());
}

#[test]
fn closing_completes_the_queued_appends_and_refuses_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let log = store.log("log").unwrap();
    let never_polled = log.append_async([Record::new("999", "")]);
    for key in 0..100 {
        drop(start(log.append_async([Record::new(key.to_string(), "")])));
    }
    let pending = log.append_deferred([]).unwrap();
    store.close().unwrap();
    assert_eq!(block_on(never_polled).unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(
        log.append_deferred([Record::new("999", "")]).unwrap_err().kind(),
        ErrorKind::Closed
    );
    block_on(pending).unwrap();
    drop(log);
    assert_eq!(keys(&Store::open(&dir).unwrap().log("log").unwrap()), (0..100).collect::<Vec<_>>());
}

#[test]
fn waiting_for_a_deferred_append_syncs_it_and_all_before() {
    for durability in [Durability::Synced, Durability::Buffered] {
        let dir = tempfile::tempdir().unwrap();
        let log = Store::options().durability(durability).open(&dir).unwrap().log("log").unwrap();
        let record = |key: u64| [Record::new(key.to_string(), "")];
        let first = log.append_deferred(record(0)).unwrap();
        assert_eq!(log.append_deferred(record(1)).unwrap().wait().unwrap(), 1);
        assert!(first.is_durable());
        let third = block_on(log.append_deferred_async(record(2))).unwrap();
        assert_eq!(
            (third.offset(), block_on(third.clone()).unwrap(), third.is_durable()),
            (2, 2, true)
        );
        drop(start(log.append_async(record(3))));
        block_on(log.sync_async()).unwrap();
        assert_eq!((keys(&log), log.raw().durable_offset().get()), (vec![0, 1, 2, 3], 4));
    }
}

#[test]
fn a_deferred_append_becomes_readable_without_a_wait() {
    let dir = tempfile::tempdir().unwrap();
    let log = Store::open(&dir).unwrap().log("log").unwrap();
    drop(log.append_deferred([Record::new("0", "")]).unwrap());
    assert_eq!(log.tail(0).next().unwrap().unwrap().offset, 0);
    assert_eq!(log.raw().durable_offset().get(), 1);
}

#[test]
fn the_commit_futures_of_many_journaled_logs_resolve() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let logs: Vec<_> = (0..40).map(|it| store.log(&format!("log{it}")).unwrap()).collect();
    let commit = |log: &Log| {
        let request = LeaderRequest::new(LeaderEpoch::new(0));
        let appended = log.raw().append_as_leader(&mut testkit::three_batches()[..118], request);
        log.raw().commit_through_async(appended.unwrap().last_offset.unwrap())
    };
    let commits: Vec<_> = logs.iter().map(commit).collect();
    assert!(commits.into_iter().all(|it| block_on(it).unwrap().get() == 3));
}
