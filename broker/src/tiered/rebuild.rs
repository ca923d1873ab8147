//! Restarts a follower after the remote segments, when its leader has only those for its offset.

use std::sync::Arc;

use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_replication::FetchPosition;

use super::leader::{EARLIEST, EARLIEST_LOCAL, LeaderClient};
use super::{Entry, Mode, Tiering};
use crate::replicas::{Partition, RemoteTier};

impl RemoteTier for Tiering {
    fn offset_moved(&self, partition: &Partition, sent: FetchPosition) {
        if let Some(entry) = self.entry(partition.key()) {
            *entry.moved.lock() = Some(sent);
            entry.wake.notify_one();
        }
    }
}

impl Tiering {
    /// Source: `TierStateMachine` in Kafka.
    pub(super) async fn rebuild(&self, entry: &Entry, sent: FetchPosition) -> anyhow::Result<()> {
        let (Some(metadata), Mode::Replica(partition, _)) = (&self.metadata, &entry.mode) else {
            return Ok(());
        };
        let (topic, index) = (partition.name.topic(), partition.name.partition());
        let mut leader = LeaderClient::connect(&metadata.cluster, topic, index).await?;
        let (local_start, mut epoch) = leader.offset(EARLIEST_LOCAL).await?;
        if leader.epoch != sent.current_leader_epoch.get()
            || local_start <= partition.log.log_end_offset().get()
        {
            return Ok(());
        }
        // The last remote offset has an earlier epoch if this one starts at the local log start.
        if epoch > 0 {
            let (end, earlier) = leader.epoch_end(epoch - 1).await?;
            epoch = if end >= local_start { earlier } else { epoch };
        }
        let log_start = Offset::new(leader.offset(EARLIEST).await?.0);
        entry.catch_up().await?;
        let (log, partition) = (entry.log.clone(), Arc::clone(partition));
        let work = move || {
            let (local_start, epoch) = (Offset::new(local_start), LeaderEpoch::new(epoch));
            let restart = log.prepare_replica(local_start, epoch, log_start)?;
            if let Some(offset) = partition.while_following(&sent, restart).transpose()? {
                tracing::info!(partition = %partition.name, %offset, "built the replica from the bucket");
            }
            Ok(())
        };
        Ok(self.blocking(&self.followers, work).await?)
    }
}
