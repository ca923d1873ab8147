//! A lock on some of the partitions, so that I/O under it delays no unrelated partition.

use std::collections::BTreeSet;
use std::sync::Arc;

use alluvium_recovery::TopicPartition;
use parking_lot::{Condvar, Mutex};

/// The partitions that a guard covers, whether or not they exist.
#[derive(Debug)]
pub(super) enum Scope {
    All,
    Topic(String),
    Partitions(BTreeSet<TopicPartition>),
    /// Excludes only changes to the whole topic.
    Lookup(String),
}

impl Scope {
    pub(super) fn topic(topic: &str) -> Self {
        Self::Topic(topic.to_owned())
    }

    pub(super) fn partition(partition: &TopicPartition) -> Self {
        Self::Partitions([partition.clone()].into())
    }

    fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::All, _) => true,
            (Self::Topic(topic), Self::Topic(other) | Self::Lookup(other)) => topic == other,
            (Self::Topic(topic), Self::Partitions(all)) => all.iter().any(|it| it.topic() == topic),
            (Self::Partitions(one), Self::Partitions(other)) => !one.is_disjoint(other),
            _ => false,
        }
    }

    fn overlaps(&self, held: &[Arc<Self>]) -> bool {
        held.iter().any(|it| it.excludes(self) || self.excludes(it))
    }
}

/// Serializes the holders of overlapping scopes. A thread holds at most one guard of each lock.
///
/// A waiting thread holds up no other, because it may be waiting for a stalled disk.
#[derive(Debug, Default)]
pub(super) struct ScopeLock {
    held: Mutex<Vec<Arc<Scope>>>,
    released: Condvar,
}

#[must_use]
pub(super) struct ScopeGuard<'a>(&'a ScopeLock, Arc<Scope>);

impl ScopeLock {
    pub(super) fn lock(&self, scope: Scope) -> ScopeGuard<'_> {
        let mut held = self.held.lock();
        self.released.wait_while(&mut held, |it| scope.overlaps(it));
        self.grant(&mut held, scope)
    }

    pub(super) fn try_lock(&self, scope: Scope) -> Option<ScopeGuard<'_>> {
        let mut held = self.held.lock();
        (!scope.overlaps(&held)).then(|| self.grant(&mut held, scope))
    }

    /// Locks every partition, ahead of later callers.
    pub(super) fn lock_all(&self) -> ScopeGuard<'_> {
        let mut held = self.held.lock();
        let guard = self.grant(&mut held, Scope::All);
        self.released.wait_while(&mut held, |it| !Arc::ptr_eq(&it[0], &guard.1));
        guard
    }

    fn grant(&self, held: &mut Vec<Arc<Scope>>, scope: Scope) -> ScopeGuard<'_> {
        let scope = Arc::new(scope);
        held.push(Arc::clone(&scope));
        ScopeGuard(self, scope)
    }
}

impl Drop for ScopeGuard<'_> {
    fn drop(&mut self) {
        self.0.held.lock().retain(|it| !Arc::ptr_eq(it, &self.1));
        self.0.released.notify_all();
    }
}
