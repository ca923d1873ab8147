//! The loop of the commit thread.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset};

use super::{Job, Jobs, Queue, Work};
use crate::error::Error;
use crate::limits::ROOM_POLL;
use crate::log::{Condition, publish, sync};
use crate::maintenance::Core;
use crate::merge::merge;
use crate::tiering::Tiering;
use crate::units::{from_offset, to_offset};

pub(super) struct Worker {
    pub(super) queue: Arc<Queue>,
    pub(super) core: Arc<Core>,
    pub(super) tiering: Option<Arc<Tiering>>,
}

impl Worker {
    pub(super) fn run(&self) {
        let _guard = Closing(&self.queue);
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        let mut parked = Vec::new();
        while let Some(mut jobs) = self.next_round(mem::take(&mut parked)) {
            // Every write precedes the first commit, which then covers them all.
            self.write_all(&mut jobs, &mut builder);
            for job in jobs {
                if job.is_parked {
                    parked.push(job);
                } else {
                    self.commit(job);
                }
            }
        }
    }

    /// Writes the jobs in order. Parks one whose log is full, and those that must follow it.
    fn write_all(&self, jobs: &mut [Job], builder: &mut BatchBuilder) {
        let mut full_logs = Vec::new();
        for mut rest in jobs.chunk_by_mut(|one, other| Arc::ptr_eq(&one.state, &other.state)) {
            while let Some(first) = rest.first_mut() {
                let log = Arc::as_ptr(&first.state);
                first.is_parked = first.is_ordered() && full_logs.contains(&log);
                let count = if first.is_parked { 1 } else { self.write_leading(rest, builder) };
                if rest[0].is_parked && !full_logs.contains(&log) {
                    full_logs.push(log);
                }
                rest = &mut rest[count..];
            }
        }
    }

    fn commit(&self, mut job: Job) {
        let Some(offsets) = job.offsets.take() else { return };
        let end = to_offset(offsets.end);
        let committed = match job.work {
            Work::Sync(_) => sync(&job.log, end),
            Work::Ack(..) => self.core.publish_state(),
            _ => publish(&job.log, self.core.durability, end),
        };
        job.state.enforce_size(&self.core, &job.log, self.tiering.as_deref());
        // Without a reply, the next call that waits for these records reports a failure.
        job.reply.send(|| committed.map(|()| offsets));
    }

    /// Returns the jobs that are still parked, followed by the new ones.
    fn next_round(&self, mut parked: Vec<Job>) -> Option<Vec<Job>> {
        parked.retain(Job::is_awaited);
        let mut jobs = self.queue.jobs.lock();
        let is_idle = |it: &mut Jobs| it.admitted.is_empty() && !it.is_closed;
        if parked.is_empty() {
            self.queue.has_work.wait_while(&mut jobs, is_idle);
        } else {
            self.queue.has_work.wait_while_for(&mut jobs, is_idle, ROOM_POLL);
        }
        let (round, is_closed) = (jobs.take(), jobs.is_closed);
        drop(jobs);
        if parked.is_empty() || (is_closed && round.is_empty()) {
            return Some(round).filter(|round| !round.is_empty());
        }
        parked.extend(round);
        Some(parked)
    }

    /// Writes or parks at least the first of these jobs of one log, and returns how many.
    fn write_leading(&self, jobs: &mut [Job], builder: &mut BatchBuilder) -> usize {
        let (log, state) = (&jobs[0].log, &jobs[0].state);
        let plain = jobs.iter().take_while(|it| !matches!(it.work, Work::AppendAt(..)));
        let counts = (jobs.len() > 1)
            .then(|| merge(&log.config(), plain.map_while(Job::batch), builder))
            .flatten();
        let room = counts
            .as_ref()
            .and_then(|_| self.core.try_room(log, state, builder.size_bytes()).ok().flatten());
        let (Some(counts), true) = (counts, room.is_some()) else {
            drop(room);
            self.write(&mut jobs[0]);
            return 1;
        };
        let merged = builder.finish_mut().map_err(Error::from);
        let written = merged.and_then(|it| state.write(&self.core, log, it, Condition::Anywhere));
        drop(room);
        if written.as_ref().is_err_and(|error| !error.must_reopen()) {
            // Nothing was written, and one job must not fail the others.
            self.write(&mut jobs[0]);
            return 1;
        }
        let mut next = written.as_ref().map_or(0, |offsets| offsets.start);
        for (job, count) in jobs.iter_mut().zip(&counts) {
            match &written {
                Ok(_) => job.written(Ok(next..next + count)),
                Err(error) => {
                    job.written(Err(
                        Error::new(error.kind(), error.to_string()).needing_reopen(true)
                    ));
                }
            }
            (job.is_parked, next) = (false, next + count);
        }
        counts.len()
    }

    fn write(&self, job: &mut Job) {
        let Job { log, state, work, .. } = job;
        let condition = match work {
            Work::AppendAt(_, offset) => Condition::At(*offset),
            _ => Condition::Anywhere,
        };
        let written = match work {
            Work::Sync(end) => Ok(*end..*end),
            Work::Ack(ack) => self.core.write_ack(log, state, ack).map(|()| 0..0),
            Work::Commit => {
                state.is_commit_queued.swap(false, Ordering::AcqRel);
                Ok(0..from_offset(log.log_end_offset()))
            }
            Work::Append(batch) | Work::AppendAt(batch, _) | Work::AppendDeferred(batch) => {
                match self.core.try_room(log, state, batch.len()).transpose() {
                    Some(room) => {
                        room.and_then(|_room| state.write(&self.core, log, batch, condition))
                    }
                    None => return job.is_parked = true,
                }
            }
        };
        job.written(written);
    }
}

/// Guard that fails the remaining jobs if the thread panics.
struct Closing<'a>(&'a Queue);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        let mut jobs = self.0.jobs.lock();
        jobs.is_closed = true;
        let abandoned = (mem::take(&mut jobs.admitted), mem::take(&mut jobs.waiting));
        drop(jobs);
        drop(abandoned);
    }
}
