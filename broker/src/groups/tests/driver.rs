//! The coordinator over a log whose appends never complete.

use alluvium_log_manager::{Log, LogConfig};
use kafka_protocol::ResponseError as Error;
use tokio::sync::mpsc;

use super::*;
use crate::groups::{Coordinator, OffsetsLog};

struct Stalled(Log, mpsc::UnboundedSender<()>);

impl OffsetsLog for Stalled {
    fn log(&self) -> &Log {
        &self.0
    }

    async fn append(&self, _batch: Vec<u8>) -> Outcome {
        self.1.send(()).unwrap();
        std::future::pending().await
    }
}

#[tokio::test]
async fn a_stalled_append_delays_only_writes_and_unloading_fails_them() {
    let disk = tempfile::tempdir().unwrap();
    let log = Log::open(disk.path().join("offsets-0"), LogConfig::default()).unwrap();
    let initial_delay = Duration::from_millis(1);
    let groups = Coordinator::new(GroupSettings { initial_delay, ..GroupSettings::default() });
    let (started, mut appends) = mpsc::unbounded_channel();
    groups.load(0, 1, Stalled(log, started));
    let later = Instant::now() + Duration::from_mins(2);
    let commit = |shard: &mut Shard, now| {
        shard.commit("g", ADMIN, vec![(("t".to_owned(), 0), Commit::default())], now)
    };
    let first = groups.with("g", later, commit).await;
    appends.recv().await.unwrap();
    let second = groups.with("g", later, commit).await;
    assert_eq!(
        Coordinator::committed(second, Instant::now()).await,
        Err(Error::CoordinatorNotAvailable)
    );

    let join =
        Join { request: &request(), version: 3, client_id: "", client_host: "", member_id: "a" };
    let joined = groups.with("g", later, |shard, now| shard.join(join, now)).await.unwrap();
    assert_eq!(joined.await.unwrap().unwrap().generation_id, 1);
    let beat = |shard: &mut Shard, now| shard.heartbeat("g", member("a", 1), now);
    assert_eq!(groups.with("g", later, beat).await, Ok(()));

    groups.unload(0);
    assert_eq!(Coordinator::committed(first, later).await, Err(Error::NotCoordinator));
    assert_eq!(groups.with("g", later, beat).await, Err(Error::NotCoordinator));
}

#[tokio::test]
async fn a_commit_larger_than_the_internal_segment_size_is_refused() {
    let disk = tempfile::tempdir().unwrap();
    let config = LogConfig::builder().internal_segment_bytes(Some(200)).build().unwrap();
    let log = Log::open(disk.path().join("offsets-0"), config).unwrap();
    let groups = Coordinator::new(GroupSettings::default());
    let (started, mut appends) = mpsc::unbounded_channel();
    groups.load(0, 1, Stalled(log, started));
    let later = Instant::now() + Duration::from_mins(2);
    let offsets = || (0..20).map(|index| (("t".to_owned(), index), Commit::default())).collect();
    let commit = groups.with("g", later, |shard, now| shard.commit("g", ADMIN, offsets(), now));
    tokio::select! {
        outcome = Coordinator::committed(commit.await, later) => {
            assert_eq!(outcome, Err(Error::MessageTooLarge));
        }
        _ = appends.recv() => panic!("the log was given a batch that it must refuse"),
    }
}
