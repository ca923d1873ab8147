//! Commits a record on two replicas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use alluvium_log::{
    BatchBuilder, BatchSettings, Copies, Isolation, LeaderRequest, Log, SimpleRecord,
};
use alluvium_replication::{
    Acks, Broker, Cluster, FetchResponse, Partition, PartitionState, ReplicaConfig,
};

#[derive(Debug)]
struct Node(i32, Instant);

impl Cluster for Node {
    fn node_id(&self) -> i32 {
        self.0
    }
    fn now(&self) -> Duration {
        self.1.elapsed()
    }
    fn broker(&self, _node_id: i32) -> Option<Broker> {
        Some(Broker::new(1))
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let disks = tempfile::tempdir()?;
    let start = |id: i32| -> Result<Partition, Box<dyn std::error::Error>> {
        let log = Log::options()
            .copies(Copies::Replicated)
            .open(disks.path().join(format!("{id}/orders-0")))?;
        let replica = Partition::new(log, Arc::new(Node(id, Instant::now())));
        // The controller has elected node 1.
        replica.apply(&PartitionState::new(&[1, 2]), ReplicaConfig::default())?;
        Ok(replica)
    };
    let (one, two) = (start(1)?, start(2)?);

    let leader = one.leader(None)?;
    let mut batch = BatchBuilder::new(BatchSettings::default());
    batch.append(&SimpleRecord::new().timestamp(leader.log().now()).value(b"placed"))?;
    let (_, commit) = leader.append(batch.finish_mut()?, Acks::All, LeaderRequest::new)?;

    // The first fetch copies the batch. The second tells the leader that it has arrived.
    while !leader.is_committed(commit)? {
        let (_leader_id, position) = two.next_fetch().ok_or("not a follower")?;
        if let Some(end) = leader.follower_fetch(2, 1, &position)?.diverging_epoch {
            two.handle_fetch_response(&position, FetchResponse::Diverging(end))?;
            continue;
        }
        let log = leader.log();
        let fetched = log.read_bytes(position.fetch_offset, 1 << 20, Isolation::LogEnd, true)?;
        let records = FetchResponse::Records {
            batches: &fetched.records,
            high_watermark: log.high_watermark(),
            log_start_offset: log.log_start_offset(),
        };
        two.handle_fetch_response(&position, records)?;
    }
    assert_eq!(two.storage().high_watermark().get(), 1);
    Ok(())
}
