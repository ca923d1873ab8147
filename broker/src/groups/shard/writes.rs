//! The shard's write queue. Changes apply in log order, after they are committed.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use tokio::sync::oneshot;

use super::Shard;
use crate::groups::limits::exceeded;
use crate::groups::membership::Completion;
use crate::groups::records::{Change, Write};
use crate::groups::{Deferred, Now, Outcome};

/// Queued bytes above which requests that write get a retriable error.
const MAX_BACKLOG_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct Queued {
    pub(super) write: Arc<Write>,
    bytes: usize,
    completion: Completion,
}

impl Shard {
    pub(in crate::groups) fn has_writes(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns the oldest writes that fit in `max_bytes`. The first may exceed it.
    pub(in crate::groups) fn next_batch(&mut self, max_bytes: usize) -> Vec<Arc<Write>> {
        self.split_deletion(max_bytes);
        let mut bytes = 0;
        let fitting = self.queue.iter().enumerate().take_while(|(index, queued)| {
            bytes += queued.bytes;
            *index == 0 || bytes <= max_bytes
        });
        fitting.map(|(_, queued)| Arc::clone(&queued.write)).collect()
    }

    /// Completes the oldest `count` writes.
    ///
    /// A log failure also fails the later writes, which may be the rest of a split deletion.
    pub(in crate::groups) fn written(&mut self, count: usize, outcome: Outcome, now: Now) {
        let count = match outcome {
            Ok(()) | Err(ResponseError::MessageTooLarge) => count,
            Err(_) => self.queue.len(),
        };
        for Queued { write, bytes, completion } in self.queue.drain(..count).collect::<Vec<_>>() {
            self.queued_bytes.set(self.queued_bytes.get() - bytes);
            let Some(group) = self.groups.get_mut(&write.group) else { continue };
            group.queued_writes -= 1;
            if outcome.is_ok() {
                write.changes.iter().for_each(|change| group.apply(change));
            }
            let changes_members = matches!(completion, Completion::Assign(_));
            group.membership.complete(completion, outcome, now);
            if changes_members {
                self.settle(&write.group, now);
            }
            self.remove_if_unused(&write.group);
        }
    }

    /// Returns a response that completes after all queued writes, if there are any.
    pub(in crate::groups) fn barrier(&mut self) -> Option<Deferred> {
        let id = self.queue.back()?.write.group.clone();
        Some(self.write(&id, Vec::new()))
    }

    /// Returns a response that completes after a group's queued writes, if it has any.
    pub(crate) fn barrier_of(&mut self, id: &str) -> Option<Deferred> {
        (self.groups.get(id)?.queued_writes > 0).then(|| self.write(id, Vec::new()))
    }

    pub(super) fn check_backlog(&self) -> Outcome {
        if self.queued_bytes.get() > MAX_BACKLOG_BYTES {
            let error = ResponseError::CoordinatorLoadInProgress;
            return Err(exceeded("queued write bytes", MAX_BACKLOG_BYTES, error));
        }
        Ok(())
    }

    /// Splits the oldest write if it is a deletion that exceeds `max_bytes`.
    fn split_deletion(&mut self, max_bytes: usize) {
        let Some(rest) = self.queue.front_mut().filter(|it| it.bytes > max_bytes) else { return };
        let Some(group) = self.groups.get_mut(&rest.write.group) else { return };
        let Some(first) = Arc::make_mut(&mut rest.write).take_tombstones(max_bytes) else { return };
        let (bytes, before) = (first.size(), std::mem::replace(&mut rest.bytes, rest.write.size()));
        self.queued_bytes.set(self.queued_bytes.get() + bytes + rest.bytes - before);
        group.queued_writes += 1;
        let write = Arc::new(first);
        self.queue.push_front(Queued { write, bytes, completion: Completion::Nothing });
    }

    pub(super) fn write(&mut self, id: &str, changes: Vec<Change>) -> Deferred {
        let (responder, deferred) = oneshot::channel();
        self.enqueue(id, changes, Completion::Acknowledge(responder));
        deferred
    }

    pub(super) fn enqueue(&mut self, id: &str, changes: Vec<Change>, completion: Completion) {
        let Some(group) = self.groups.get_mut(id) else { return };
        group.queued_writes += 1;
        let write = Arc::new(Write { group: id.to_owned(), changes });
        let bytes = write.size();
        self.queued_bytes.set(self.queued_bytes.get() + bytes);
        self.queue.push_back(Queued { write, bytes, completion });
    }
}
