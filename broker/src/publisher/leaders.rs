//! Applies one disk's leader changes while the publisher waits for another disk.

use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use alluvium_log_manager::tasks::Disk;
use parking_lot::Mutex;
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::offsets::Offsets;
use crate::cluster::{Defaults, Metadata};
use crate::replicas::{Hosted, Partition};
use crate::state::{BrokerState, Mode};

/// The time that the publisher has for new metadata.
const PATIENCE: Duration = Duration::from_millis(100);

/// Changes only the roles of existing replicas. The publisher applies the same metadata later.
pub(super) async fn run(broker: Arc<BrokerState>, disk: Disk, offsets: Arc<Mutex<Offsets>>) {
    let Mode::Cluster { cluster, replicas } = &broker.mode else { return };
    let mut metadata = cluster.metadata.clone();
    while metadata.changed().await.is_ok() {
        let end = metadata.borrow_and_update().end;
        sleep(PATIENCE).await;
        while cluster.applied_end.load(Ordering::Acquire) < end {
            let current = metadata.borrow().clone();
            if cluster.registration(&current.image).is_some() {
                block_in_place(|| {
                    let changed = changes(&broker, &current, replicas.on_disk(&disk));
                    replicas.apply_brokers(&current);
                    replicas.apply_states(&current, &changed);
                    offsets.lock().apply(&broker, replicas, &current);
                });
            }
            sleep(PATIENCE).await;
        }
    }
}

/// Returns the replicas that have a newer state in the image, and that the broker can serve.
fn changes(
    broker: &BrokerState,
    Metadata { image, .. }: &Metadata,
    replicas: Vec<Arc<Partition>>,
) -> Vec<(Arc<Partition>, Hosted)> {
    let defaults =
        LazyCell::new(|| Defaults::new(&broker.settings, image, broker.identity.node_id));
    let changed = replicas.into_iter().filter_map(|replica| {
        let (topic_id, index) = replica.key();
        let state = image.topic_by_id(topic_id)?.partition(index);
        let state = state.filter(|it| replica.is_behind(it))?.clone();
        let (partition, log) = (replica.name.clone(), broker.manager.log(&replica.name).ok()?);
        let config = defaults.topic(image, partition.topic());
        let hosted = Hosted { partition, topic_id, log, state, min_in_sync: config.min_in_sync };
        config.refusal.is_none().then_some((replica, hosted))
    });
    changed.collect()
}
