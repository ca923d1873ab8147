use std::sync::Arc;
use std::time::{Duration, Instant};

use alluvium_replication::log_manager::{BatchBuilder, BatchSettings, Isolation, SimpleRecord};
use alluvium_replication::{Copies, 
    Acks, Broker, Cluster, FetchResponse, LeaderRequest, Log, Offset, Partition, PartitionState, ReplicaConfig,
};

const BROKER_EPOCH: i64 = 1;

#[derive(Debug)]
struct Node(i32, Instant);

impl Cluster for Node {
    fn node_id(&self) -> i32 { self.0 }
    fn now(&self) -> Duration { self.1.elapsed() }
    fn broker(&self, _node_id: i32) -> Option<Broker> { Some(Broker::new(BROKER_EPOCH)) }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&dir)?;
    let open = |disk: &str| Log::options().copies(Copies::Replicated).open(dir.join(disk).join("orders-0"));
    let one = Partition::new(open("one")?, Arc::new(Node(1, Instant::now())));
    let two = Partition::new(open("two")?, Arc::new(Node(2, Instant::now())));

    // The controller makes node 1 the leader.
    for replica in [&one, &two] {
        replica.apply(&PartitionState::new(&[1, 2]), ReplicaConfig::default().min_in_sync_replicas(2))?;
    }

    let mut batch = BatchBuilder::new(BatchSettings::default());
    batch.append(&SimpleRecord::new().value(b"hello"))?;
    let (_, commit) = one.leader(None)?.append(batch.finish_mut()?, Acks::All, LeaderRequest::new)?;

    // The first fetch copies the batch. The second tells the leader that it has arrived.
    while !one.leader(None)?.is_committed(commit)? {
        let (_leader_id, position) = two.next_fetch().ok_or("node 2 is not a follower")?;
        let leader = one.leader(None)?;
        let (log, mut batches) = (leader.log(), Vec::new());
        let response = match leader.follower_fetch(2, BROKER_EPOCH, &position)?.diverging_epoch {
            Some(end) => FetchResponse::Diverging(end),
            None => {
                if let Some(slice) = log.read(position.fetch_offset, 1 << 20, Isolation::LogEnd, true)?.slice {
                    slice.read_to(&mut batches)?;
                }
                let (high_watermark, log_start_offset) = (log.high_watermark(), log.log_start_offset());
                FetchResponse::Records { batches: &batches, high_watermark, log_start_offset }
            }
        };
        two.handle_fetch_response(&position, response)?;
    }
    assert_eq!(two.storage().high_watermark(), Offset::new(1));
    drop((one, two));
    Ok(std::fs::remove_dir_all(dir)?)
}
