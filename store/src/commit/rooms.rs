//! Takes room for an atomic write under the size caps of all its logs, or of none.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::write::{Append, Write, distinct};
use crate::disk::partition::second_base;
use crate::disk::source::Source;
use crate::log::OpenLog;
use crate::log::consumers::callers::Role;
use crate::log::consumers::slowest;
use crate::log::consumers::workers::Caller;
use crate::log::cursor::Cursor;
use crate::log::room::usage::Room;
use crate::log::room::{Need, Purpose, waits_for_itself};
use crate::values::encode::{check_records, size_bound};
use crate::values::error::Result;
use crate::values::limits::WhenFull;

/// No write overdraws a queue that holds this many times its cap.
const MAX_OVERDRAFT: u64 = 4;

pub(crate) enum Rooms {
    Granted(Vec<Room>),
    /// The full log, and its generation before the refusal.
    Refused(Arc<OpenLog>, u64),
}

impl Write {
    /// `blocks` is whether a refusal would block the thread of `caller`.
    pub(crate) fn rooms(&self, caller: Caller, blocks: bool) -> Result<Rooms> {
        for Append { log, latest, .. } in &self.appends {
            latest.iter().try_for_each(|it| it.check_early(log))?;
        }
        let capped = distinct(self.outputs().filter(|it| it.usage.has_cap()));
        if !capped.is_empty() {
            self.check_early()?;
        }
        for (input, ack) in self.acks.iter().filter(|_| !capped.is_empty()) {
            let position = ack.position(&input.disk.state.entries(), input);
            input.usage.forwarded_from.store(position, Ordering::Relaxed);
        }
        let mut rooms = Vec::new();
        for log in capped {
            let seen = log.usage.generation();
            match self.room(log, caller, blocks)? {
                Some(room) => rooms.push(room),
                None => return Ok(Rooms::Refused(Arc::clone(log), seen)),
            }
        }
        Ok(Rooms::Granted(rooms))
    }

    fn room(&self, log: &Arc<OpenLog>, caller: Caller, blocks: bool) -> Result<Option<Room>> {
        let bytes = self.batches(log).map(|it| size_bound(&it.records)).sum();
        if self.acks.is_empty() {
            return match log.try_room_as(bytes, || caller)? {
                None if blocks && log.is_blocked_by(caller) => Err(waits_for_itself(log)),
                room => Ok(room),
            };
        }
        let usage = &log.usage;
        let is_input = self.inputs().any(|it| it.id() == log.id());
        let is_worker = log.role(caller) > Role::Producer;
        let purpose = match usage.limits().is_queue {
            true if is_input || is_worker => Purpose::Requeue,
            true if self.inputs().any(|it| it.usage.is_full_queue(&it.raw)) => Purpose::Forward,
            _ => Purpose::Produce,
        };
        // A thread that serves both queues frees no space while it waits.
        let stalls = || {
            let cap = usage.limits().cap.filter(|it| it.1 == WhenFull::Wait);
            blocks && is_worker && cap.is_some_and(|it| log.raw.size_bytes() <= it.0)
        };
        let need = Need { bytes, purpose, may_overdraw: &|| self.unblocks_queue(log, stalls()) };
        let refusal = match log.try_room(need) {
            Ok(None) if is_input && !usage.drops_oldest() => waits_for_itself(log),
            Ok(room) => return Ok(room),
            Err(error) => error,
        };
        // Another worker may have acknowledged the job meanwhile, which forfeits the overdraft.
        self.check_early().and(Err(refusal))
    }

    fn batches(&self, log: &Arc<OpenLog>) -> impl Iterator<Item = &Append> {
        self.appends.iter().filter(move |it| it.log.id() == log.id())
    }

    /// Returns whether the full `queue` cannot drain without this write, which adds no job.
    fn unblocks_queue(&self, queue: &Arc<OpenLog>, stalls_worker: bool) -> bool {
        let added: usize = self.batches(queue).map(|it| it.records.len()).sum();
        let (usage, limits) = (&queue.usage, queue.usage.limits());
        // A worker that has left the first segment waits for a slower consumer, not for this write.
        let worker = usage.forwarded_from.load(Ordering::Relaxed);
        let awaits_worker = second_base(&queue.raw).is_none_or(|next| worker <= next);
        limits.is_queue
            && limits.cap.is_some_and(|it| queue.raw.size_bytes() / MAX_OVERDRAFT < it.0)
            && self.acks.iter().any(|(input, ack)| {
                let position = ack.position(&input.disk.state.entries(), input);
                let is_awaited = if input.id() == queue.id() {
                    slowest(&input.disk.state.entries(), input.name()) >= Some(position)
                } else {
                    (usage.refuse_forward(&input.usage) || stalls_worker) && awaits_worker
                };
                let (source, end) = (Source::Raw(input.raw.clone()), ack.offset.saturating_add(1));
                let mut acked = Cursor::new(source, Some(position), Some(end));
                is_awaited && (0..added).all(|_| acked.next().is_some())
            })
    }

    /// Fails for what is already known to be wrong, so that the write neither waits nor deletes.
    fn check_early(&self) -> Result<()> {
        for Append { log, expected, records, .. } in &self.appends {
            log.raw.hosting().check_open()?;
            log.settle()?;
            let end = log.visibility.end(&log.raw);
            // Earlier writes can still move the end to a higher offset.
            log.check_end(expected.filter(|it| *it < end), end, 0)?;
            check_records(&log.raw.config(), log.raw.now(), records)?;
        }

        self.acks.iter().try_for_each(|(log, ack)| ack.check_early(&log.disk.state.entries(), log))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, ErrorKind, Record, Store};

    #[test]
    fn a_requeue_that_loses_its_job_while_taking_room_is_a_conflict() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let config = || Config::queue().set("internal.segment.bytes", 32 << 10);
        let queue = store.log_with("jobs", config()).unwrap();
        let consumer = queue.consumer("worker").unwrap();
        let job = || [Record::unkeyed(vec![0; 8_000])];
        for _ in 0..25 {
            queue.append(job()).unwrap();
        }
        // With its side files the queue is now full, so an earlier cap could block an append.
        store.log_with("jobs", config().max_bytes(320 << 10, WhenFull::Wait)).unwrap();
        let atomic = (0..18).fold(store.atomic(), |it, _| it.append(&queue, job()));
        let write = atomic.ack(&consumer, 0).write;
        let refusal = || {
            let room = write.room(&write.appends[0].log, Caller::current(), true);
            room.err().map(|it| it.kind())
        };
        assert_eq!(refusal(), Some(ErrorKind::Full));
        store.atomic().ack(&consumer, 0).commit().unwrap();
        assert_eq!(refusal(), Some(ErrorKind::Conflict));
    }
}
