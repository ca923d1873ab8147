//! Tracks which threads and tasks work for a consumer, through any of its handles.

use parking_lot::Mutex;

use super::slowest;
use super::workers::{Caller, Workers};
use crate::log::OpenLog;

/// The state that all handles of one consumer share.
#[derive(Debug, Default)]
pub(crate) struct Callers {
    /// The reads, as if through one handle.
    pub(super) reads: Workers,
    last_to_ack: Mutex<Option<Caller>>,
}

/// How far a queue depends on a caller for its progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Producer,
    /// The caller has made a consumer's last acknowledgement, and holds no job.
    BetweenJobs,
    /// The caller has read a job that is not yet acknowledged.
    HoldsJob,
    /// The caller holds a job of the slowest consumer, and no other made its last acknowledgement.
    BlocksQueue,
}

impl Callers {
    pub(super) fn note_ack(&self) {
        *self.last_to_ack.lock() = Some(Caller::current());
    }
}

impl OpenLog {
    /// Returns the highest role of `caller` among the log's consumers.
    pub(crate) fn role(&self, caller: Caller) -> Role {
        let role = |key: &str, callers: &Callers| {
            let end = callers.reads.reads_of(caller).into_iter().map(|it| it.1).max()?;
            let has_acked = callers.last_to_ack.lock().map(|it| it == caller);
            let entries = self.disk.state.entries();
            let position = entries.number(key)?;
            Some(match (position < end, has_acked) {
                (true, None | Some(true)) if slowest(&entries, self.name()) >= Some(position) => {
                    Role::BlocksQueue
                }
                (true, _) => Role::HoldsJob,
                (false, Some(true)) => Role::BetweenJobs,
                (false, _) => Role::Producer,
            })
        };
        let consumers = self.consumers.callers.lock();
        consumers.iter().filter_map(|(key, it)| role(key, it)).max().unwrap_or(Role::Producer)
    }
}
