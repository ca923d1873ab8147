//! Moves the slow searches of key conditions off the commit thread.
//!
//! Meanwhile, only the later async writes to the same logs or consumers wait.

use std::collections::{HashMap, HashSet};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use super::{Job, MAX_QUEUED_BYTES, Queue, Work};
use crate::log::OpenLog;
use crate::log::keys::condition::KeyCondition;
use crate::values::error::Result;

/// Further slow searches wait for one of these threads.
const MAX_THREADS: usize = 4;

/// The jobs that wait for a search, their own or an earlier job's.
#[derive(Default)]
pub(super) struct Searches {
    /// In order.
    held: Vec<(Job, Option<Search>)>,
    /// The number of held jobs after they were last examined.
    examined: usize,
    /// Whether each thread is done.
    threads: Vec<Arc<AtomicBool>>,
    /// The logs whose appends must follow a held job.
    logs: HashSet<*const OpenLog>,
    /// The logs whose atomic writes and syncs must.
    outputs: HashSet<*const OpenLog>,
    /// The consumers whose acknowledgements must.
    consumers: HashSet<String>,
    held_bytes: HashMap<*const OpenLog, usize>,
}

struct Search {
    thread: JoinHandle<Result<()>>,
    is_done: Arc<AtomicBool>,
}

/// Guard that wakes the commit thread, even if the search panics.
struct Done(Arc<AtomicBool>, Arc<Queue>);

impl Drop for Done {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
        self.1.retry_parked();
    }
}

impl Searches {
    pub(super) const fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Returns the held and `new` jobs that can proceed, in order, and holds the others.
    pub(super) fn admit(&mut self, new: Vec<Job>, queue: &Arc<Queue>) -> Vec<Job> {
        if self.is_empty() && new.iter().all(|it| conditions(it).next().is_none()) {
            return new;
        }
        let mut ready = Vec::new();
        // Examining a list that has doubled removes its withdrawn jobs.
        if self.threads.iter().any(|it| it.load(Ordering::Acquire))
            || self.held.len() > 2 * self.examined
        {
            let Self { mut held, .. } = mem::take(self);
            let running = held.iter_mut().filter_map(|(job, search)| finish(job, search));
            self.threads = running.collect();
            ready.extend(held.into_iter().filter_map(|(job, it)| self.examine(job, it, queue)));
            self.examined = self.held.len();
        }
        ready.extend(new.into_iter().filter_map(|job| self.examine(job, None, queue)));
        ready
    }

    /// Returns the job, unless it must wait or has failed.
    fn examine(
        &mut self,
        mut job: Job,
        mut search: Option<Search>,
        queue: &Arc<Queue>,
    ) -> Option<Job> {
        if search.is_none() && !self.must_follow(&job) {
            match job.searched.take() {
                Some(Err(error)) => {
                    job.written(Err(error));
                    return None;
                }
                None if !conditions(&job).all(|(log, it)| it.try_prepare(log)) => {}
                _ => return Some(job),
            }
            if self.threads.len() < MAX_THREADS {
                // Without another thread, the commit thread searches.
                let Some(started) = start(&job, queue) else { return Some(job) };
                self.threads.push(Arc::clone(&started.is_done));
                search = Some(started);
            }
        }
        self.hold(job, search);
        None
    }

    fn must_follow(&self, job: &Job) -> bool {
        match &job.work {
            Work::Atomic(write) => {
                write.outputs().any(|it| self.outputs.contains(&it.id()))
                    || write.consumers().any(|it| self.consumers.contains(it))
            }
            Work::Ack(ack) => self.consumers.contains(&ack.key),
            Work::Sync(_) => job.is_ordered() && self.outputs.contains(&job.log.id()),
            _ => job.is_ordered() && self.logs.contains(&job.log.id()),
        }
    }

    fn hold(&mut self, job: Job, search: Option<Search>) {
        let bytes = self.held_bytes.entry(job.log.id()).or_default();
        // Past one round and a full queue, the job counts as waiting for room in the queue.
        if *bytes >= 2 * MAX_QUEUED_BYTES && search.is_none() && !job.is_awaited() {
            return;
        }
        *bytes += job.size_bytes();
        if let Work::Atomic(write) = &job.work {
            self.logs.extend(conditions(&job).map(|it| it.0.id()));
            self.outputs.extend(write.outputs().map(|it| it.id()));
            self.consumers.extend(write.consumers().cloned());
        } else if job.batch().is_some() {
            self.logs.insert(job.log.id());
            self.outputs.insert(job.log.id());
        }
        self.held.push((job, search));
    }
}

fn conditions(job: &Job) -> impl Iterator<Item = (&Arc<OpenLog>, &Arc<KeyCondition>)> {
    let (own, appends) = match &job.work {
        Work::AppendIfLatest(_, condition) => (Some((&job.log, condition)), &[][..]),
        Work::Atomic(write) => (None, &write.appends[..]),
        _ => (None, &[][..]),
    };
    appends.iter().filter_map(|it| Some((&it.log, it.latest.as_ref()?))).chain(own)
}

fn start(job: &Job, queue: &Arc<Queue>) -> Option<Search> {
    let all: Vec<_> = conditions(job).map(|(log, it)| (Arc::clone(log), Arc::clone(it))).collect();
    let is_done = Arc::<AtomicBool>::default();
    let done = Done(Arc::clone(&is_done), Arc::clone(queue));
    let thread = thread::Builder::new().name("store-search".into()).spawn(move || {
        let _done = done;
        all.iter().try_for_each(|(log, it)| it.prepare(log).map(drop))
    });
    Some(Search { thread: thread.ok()?, is_done })
}

/// Moves the result of a finished search to its job. Returns the flag of a running search.
fn finish(job: &mut Job, search: &mut Option<Search>) -> Option<Arc<AtomicBool>> {
    if let Some(done) = search.take_if(|it| it.is_done.load(Ordering::Acquire)) {
        job.searched = Some(done.thread.join().unwrap_or_else(|it| std::panic::resume_unwind(it)));
    }
    search.as_ref().map(|it| Arc::clone(&it.is_done))
}
