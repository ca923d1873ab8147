//! The loop of the commit thread.

use std::collections::{BTreeMap, HashSet};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset};

use super::searches::Searches;
use super::{Job, Jobs, Queue, Work};
use crate::commit::rooms::Rooms;
use crate::commit::round::Rounds;
use crate::commit::write::Write;
use crate::disk::partition::sync;
use crate::log::OpenLog;
use crate::log::append::Condition;
use crate::log::consumers::workers::Caller;
use crate::log::room::usage::Waiter;
use crate::log::room::{Need, Purpose};
use crate::values::error::Error;
use crate::values::merge::merge;
use crate::values::units::{from_offset, to_offset};

pub(super) struct Worker {
    pub(super) queue: Arc<Queue>,
    pub(super) rounds: Arc<Rounds>,
}

/// The jobs that wait for room, in order.
#[derive(Default)]
struct Parked {
    jobs: Vec<Job>,
    full_logs: Vec<Arc<OpenLog>>,
    callers: HashSet<Caller>,
    /// The consumers that they acknowledge, each with the full log.
    consumers: BTreeMap<String, Arc<OpenLog>>,
}

impl Parked {
    fn is_full(&self, log: &Arc<OpenLog>) -> bool {
        self.full_logs.iter().any(|it| Arc::ptr_eq(it, log))
    }

    /// Returns whether a write to a full log may precede the parked ones, which wait for its
    /// caller.
    fn may_pass(&self, full: &OpenLog, caller: Caller) -> bool {
        !self.callers.contains(&caller) && full.purpose(caller) != Purpose::Produce
    }

    /// Returns the full log of a job that `write` must follow. A consumer follows only its own
    /// writes, because the producers wait for it.
    fn ahead_of(&self, write: &Write, caller: Caller) -> Option<&Arc<OpenLog>> {
        if write.consumers().next().is_some() {
            return write.consumers().find_map(|it| self.consumers.get(it));
        }
        self.full_logs.iter().find(|it| write.appends_to(it) && !self.may_pass(it, caller))
    }

    fn park(&mut self, job: &mut Job, full: Arc<OpenLog>) {
        job.is_parked = true;
        self.callers.insert(job.caller);
        Waiter::on(&mut job.waiter, &full.usage);
        if let Work::Atomic(write) = &job.work {
            self.consumers.extend(write.consumers().map(|it| (it.clone(), Arc::clone(&full))));
        }
        if !self.is_full(&full) {
            self.full_logs.push(full);
        }
    }
}

impl Worker {
    pub(super) fn run(&self) {
        let _guard = Closing(&self.queue);
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        let (mut parked, mut searches) = (Parked::default(), Searches::default());
        while let Some(mut jobs) = self.next_round(&mut parked, &mut searches) {
            // An atomic write that has waited precedes the newer appends, which could starve it.
            let waited = jobs
                .iter()
                .take_while(|it| it.is_parked && matches!(it.work, Work::Atomic(_)))
                .count();
            let (waited, rest) = jobs.split_at_mut(waited);
            self.commit_atomic(waited, &mut parked);
            // Every write precedes the first commit, which then covers them all.
            Self::write_all(rest, &mut parked, &mut builder);
            self.commit_atomic(rest, &mut parked);
            if jobs.iter().any(|it| it.is_parked && !it.is_awaited()) {
                self.queue.retry_parked();
            }
            for job in jobs {
                if job.is_parked {
                    parked.jobs.push(job);
                } else {
                    Self::commit(job);
                }
            }
        }
    }

    /// Writes the jobs in order. Parks one whose log is full, and those that must follow it.
    fn write_all(jobs: &mut [Job], parked: &mut Parked, builder: &mut BatchBuilder) {
        for mut rest in jobs.chunk_by_mut(|one, other| Arc::ptr_eq(&one.log, &other.log)) {
            while let Some(first) = rest.first_mut() {
                let follows = first.is_ordered() && parked.is_full(&first.log);
                first.is_parked = follows && !parked.may_pass(&first.log, first.caller);
                let count = match (first.is_parked, follows) {
                    (true, _) => 1,
                    (false, true) => Self::write_leading(&mut rest[..1], builder),
                    (false, false) => Self::write_leading(rest, builder),
                };
                if rest[0].is_parked {
                    let full = Arc::clone(&rest[0].log);
                    parked.park(&mut rest[0], full);
                }
                rest = &mut rest[count..];
            }
        }
    }

    /// Commits the atomic writes that have room as one round, and parks the others.
    fn commit_atomic(&self, jobs: &mut [Job], parked: &mut Parked) {
        let (mut writes, mut held) = (Vec::new(), Vec::new());
        for job in jobs {
            let Work::Atomic(write) = &job.work else { continue };
            job.is_parked = false;
            if let Some(full) = parked.ahead_of(write, job.caller).cloned() {
                parked.park(job, full);
                continue;
            }
            match write.rooms(job.caller, false) {
                Ok(Rooms::Granted(rooms)) => {
                    held.extend(rooms);
                    writes.push(Arc::clone(write));
                    job.written(Ok(0..0));
                }
                Ok(Rooms::Refused(full, _)) => parked.park(job, full),
                Err(error) => job.written(Err(error)),
            }
        }
        self.rounds.commit_writes(&writes);
        drop(held);
    }

    fn commit(mut job: Job) {
        job.waiter = None;
        let Some(offsets) = job.offsets.take() else { return };

        let committed = match job.work {
            Work::Sync(_) => sync(&job.log.raw, to_offset(offsets.end)),
            Work::Atomic(_) => Ok(()),
            Work::Ack(..) => job.log.disk.publish_state(),
            _ => job.log.publish(offsets.end),
        };
        job.log.enforce_size();
        // Without a reply, the next call that waits for these records reports a failure.
        job.reply.send(|| committed.map(|()| offsets));
    }

    /// Returns the new jobs, after the parked ones if those may have room.
    fn next_round(&self, parked: &mut Parked, searches: &mut Searches) -> Option<Vec<Job>> {
        let mut jobs = self.queue.jobs.lock();
        let may_end = |it: &Jobs| it.is_closed && searches.is_empty();
        let is_idle = |it: &mut Jobs| it.admitted.is_empty() && !may_end(it) && !it.is_retry_due;
        self.queue.has_work.wait_while(&mut jobs, is_idle);
        let new = Some(jobs.take()).filter(|it| !(it.is_empty() && may_end(&jobs)))?;
        let is_retry_due = mem::take(&mut jobs.is_retry_due);
        drop(jobs);
        let new = searches.admit(new, &self.queue);
        if !is_retry_due {
            return Some(new);
        }
        Some(mem::take(parked).jobs.into_iter().filter(Job::is_awaited).chain(new).collect())
    }

    /// Writes or parks at least the first of these jobs of one log, and returns how many.
    fn write_leading(jobs: &mut [Job], builder: &mut BatchBuilder) -> usize {
        let log = &jobs[0].log;
        let plain = jobs
            .iter()
            .take_while(|it| !matches!(it.work, Work::AppendAt(..) | Work::AppendIfLatest(..)));
        let counts = (jobs.len() > 1)
            .then(|| merge(&log.raw.config(), plain.map_while(Job::batch), builder))
            .flatten();
        let room = counts
            .as_ref()
            .and_then(|_| log.try_room(Need::of(builder.size_bytes())).ok().flatten());
        let (Some(counts), true) = (counts, room.is_some()) else {
            drop(room);
            Self::write(&mut jobs[0]);
            return 1;
        };
        let merged = builder.finish_mut().map_err(Error::from);
        let written = merged.and_then(|it| log.write(it, Condition::Anywhere));
        drop(room);
        if written.as_ref().is_err_and(|error| !error.must_reopen()) {
            // Nothing was written, and one job must not fail the others.
            Self::write(&mut jobs[0]);
            return 1;
        }
        let mut next = written.as_ref().map_or(0, |offsets| offsets.start);
        for (job, count) in jobs.iter_mut().zip(&counts) {
            match &written {
                Ok(_) => job.written(Ok(next..next + count)),
                Err(error) => job.written(Err(error.for_other_caller())),
            }
            (job.is_parked, next) = (false, next + count);
        }
        counts.len()
    }

    fn write(job: &mut Job) {
        let Job { log, work, caller, .. } = job;
        let append = |batch: &mut [u8], condition: Condition<'_>| {
            let room = log.try_room_as(batch.len(), || *caller)?;
            room.map(|_room| log.write(batch, condition)).transpose()
        };
        let written = match work {
            Work::Atomic(_) => return,
            Work::Sync(end) => Ok(Some(*end..*end)),
            Work::Ack(ack) => log.write_ack(ack).map(|()| Some(0..0)),
            Work::Commit => {
                log.is_commit_queued.swap(false, Ordering::AcqRel);
                Ok(Some(0..from_offset(log.raw.log_end_offset())))
            }
            Work::Append(batch) | Work::AppendDeferred(batch) => append(batch, Condition::Anywhere),
            Work::AppendAt(batch, offset) => append(batch, Condition::At(*offset)),
            Work::AppendIfLatest(batch, condition) => (condition.check_early(log))
                .and_then(|()| append(batch, Condition::Latest(condition))),
        };
        match written.transpose() {
            Some(written) => job.written(written),
            None => job.is_parked = true,
        }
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
