//! Chooses the directory of a new log, concurrently with other creations and deletions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_recovery::TopicPartition;

use super::Shared;
use super::data_dir::DataDir;

/// Counts a log while it is created. Concurrent creations then spread over the directories, and
/// the topic keeps its config if its other partitions are deleted meanwhile.
pub(super) struct Placement<'a> {
    shared: &'a Shared,
    partition: &'a TopicPartition,
    /// The directories to try, in order.
    pub(super) dirs: Vec<Arc<DataDir>>,
    had_siblings: bool,
}

impl Shared {
    /// Places a log in `requested`, or else in the responsive directory with the fewest logs.
    pub(super) fn place<'a>(
        &'a self,
        partition: &'a TopicPartition,
        requested: Option<Arc<DataDir>>,
        preferred: Option<usize>,
    ) -> Placement<'a> {
        let _topics = self.topics.write();
        let live = || self.dirs.iter().filter(|dir| dir.is_live()).cloned().collect();
        let mut dirs = requested.map_or_else(live, |dir| vec![dir]);
        dirs.sort_by_cached_key(|dir| {
            (dir.stall.is_stalled(&dir.disk), Some(dir.index) != preferred, dir.log_count())
        });
        let topic = partition.topic();
        let exists = |number: &i32| self.logs.contains_key(&TopicPartition::new(topic, *number));
        let had_siblings = self.partitions_of.get(topic).is_some_and(|it| it.iter().any(exists));
        if let Some(dir) = dirs.first() {
            self.count_log(partition, dir);
        }
        Placement { shared: self, partition, dirs, had_siblings }
    }
}

impl Drop for Placement<'_> {
    fn drop(&mut self) {
        let Self { shared, partition, .. } = *self;
        let Some(dir) = self.dirs.first() else { return };
        dir.log_count.fetch_sub(1, Ordering::AcqRel);
        if shared.logs.contains_key(partition) || shared.offline.contains_key(partition) {
            return;
        }
        if self.had_siblings {
            shared.forget_config(partition);
        } else {
            // A retry needs the config that the caller has set.
            shared.unlist(partition);
        }
    }
}
