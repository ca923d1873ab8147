//! Keeps idle logs out of the periodic tasks, until they are used again.

use crate::lifecycle::ManagerHosting;
use std::collections::{BTreeSet, HashMap};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};

use alluvium_log::read::{Changed, LogVersion};
use alluvium_recovery::TopicPartition;
use parking_lot::Mutex;

use super::{Hosted, Shared};

/// The active and the idle partitions. No other lock is taken under this one.
#[derive(Debug, Default)]
pub(super) struct Activity(Mutex<Sets>);

#[derive(Debug, Default)]
struct Sets {
    /// Can include partitions that have left the manager.
    active: BTreeSet<TopicPartition>,
    idle: HashMap<TopicPartition, Idle>,
}

#[derive(Debug)]
struct Idle {
    /// Keeps the log's waker registered.
    changed: Option<Changed>,
}

struct Activator(Weak<Activity>, TopicPartition);

impl Wake for Activator {
    fn wake(self: Arc<Self>) {
        self.0.upgrade().inspect(|it| it.activate(&self.1));
    }
}

impl Sets {
    /// Drop the result after the lock.
    fn remove(&mut self, partition: &TopicPartition) -> Option<Idle> {
        self.active.remove(partition);
        self.idle.remove(partition)
    }
}

impl Activity {
    pub(super) fn activate(&self, partition: &TopicPartition) {
        let mut sets = self.0.lock();
        let _idle = sets.remove(partition);
        sets.active.insert(partition.clone());
        drop(sets);
    }

    pub(super) fn deactivate(&self, partition: &TopicPartition) {
        let mut sets = self.0.lock();
        let _idle = sets.remove(partition);
        sets.idle.insert(partition.clone(), Idle { changed: None });
        drop(sets);
    }

    pub(super) fn forget(&self, partition: &TopicPartition) {
        let _idle = self.0.lock().remove(partition);
    }

    fn active(&self) -> Vec<TopicPartition> {
        self.0.lock().active.iter().cloned().collect()
    }
}

impl ManagerHosting<'_> {
    /// Returns the online partitions that are neither [idle](Self::mark_idle) nor deferred, sorted.
    #[must_use]
    pub fn active_partitions(self) -> Vec<TopicPartition> {
        let mut partitions = self.manager.shared.activity.active();
        partitions.retain(|it| self.manager.shared.logs.contains_key(it));
        partitions
    }

    /// [Closes](alluvium_log::hosting::Hosting::close_unused_files) the files of a log that is
    /// unchanged since `seen`, and hides it from the periodic tasks and the cleaner. Returns
    /// whether it did.
    ///
    /// A change, a read or a new config makes the log active again. The passage of time does not:
    /// call [`mark_active`](Self::mark_active) when its retention or compaction is due.
    #[must_use]
    pub fn mark_idle(self, partition: &TopicPartition, seen: LogVersion) -> bool {
        let (Ok(log), activity) = (self.manager.log(partition), &self.manager.shared.activity)
        else {
            return false;
        };
        let waker = Waker::from(Arc::new(Activator(Arc::downgrade(activity), partition.clone())));
        // First, so that every later use finds the log idle and activates it.
        activity.deactivate(partition);
        log.dir().wake_on_open(waker.clone());
        let mut changed = log.changed(seen);
        if Pin::new(&mut changed).poll(&mut Context::from_waker(&waker)).is_pending()
            && log.hosting().close_unused_files()
            && let Some(idle) = activity.0.lock().idle.get_mut(partition)
        {
            idle.changed = Some(changed);
            return true;
        }
        activity.activate(partition);
        false
    }

    /// Returns whether a log is [idle](Self::mark_idle) or deferred.
    #[must_use]
    pub fn is_idle(self, partition: &TopicPartition) -> bool {
        self.manager.shared.activity.0.lock().idle.contains_key(partition)
    }

    /// Includes an [idle](Self::mark_idle) log in the periodic tasks again.
    pub fn mark_active(self, partition: &TopicPartition) {
        if self.manager.shared.logs.contains_key(partition) {
            self.manager.shared.activity.activate(partition);
        }
    }
}

impl Shared {
    pub(super) fn active_logs(&self) -> Vec<Hosted> {
        self.activity.active().iter().filter_map(|it| Some(self.logs.get(it)?.clone())).collect()
    }
}
