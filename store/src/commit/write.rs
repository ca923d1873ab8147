//! An atomic write: its appends, its acknowledgements and its outcome.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::log::OpenLog;
use crate::log::consumers::ack::Ack;
use crate::log::keys::condition::KeyCondition;
use crate::values::encode::size_bound;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::record::Record;

/// An atomic write without a handle of the store, so that the commit thread can hold it.
#[derive(Debug, Default)]
pub(crate) struct Write {
    pub(crate) appends: Vec<Append>,
    pub(crate) acks: Vec<(Arc<OpenLog>, Ack)>,
    /// Its lock also serializes the retry on a full disk.
    outcome: Mutex<Option<Result<Vec<u64>>>>,
}

#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) log: Arc<OpenLog>,
    pub(crate) expected: Option<u64>,
    pub(crate) latest: Option<Arc<KeyCondition>>,
    pub(crate) records: Vec<Record<'static>>,
}

/// Returns each log once, sorted by [`OpenLog::id`].
pub(crate) fn distinct<'a>(logs: impl Iterator<Item = &'a Arc<OpenLog>>) -> Vec<&'a Arc<OpenLog>> {
    let mut logs: Vec<_> = logs.collect();
    logs.sort_unstable_by_key(|it| it.id());
    logs.dedup_by_key(|it| it.id());
    logs
}

impl Write {
    pub(super) fn has_outcome(&self) -> bool {
        self.outcome.lock().is_some()
    }

    pub(super) fn set_outcome(&self, outcome: Result<Vec<u64>>) {
        *self.outcome.lock() = Some(outcome);
    }

    /// Clears a failure for which `is_resolved` returns `true`, and returns whether it did.
    pub(super) fn clear_failure(&self, is_resolved: impl FnOnce(&Error) -> bool) -> bool {
        self.outcome.lock().take_if(|it| it.as_ref().is_err_and(is_resolved)).is_some()
    }

    pub(crate) fn submit(self) -> Arc<Self> {
        let acks = self.acks.into_iter().map(|(log, ack)| (log, ack.submit())).collect();
        Arc::new(Self { acks, ..self })
    }

    pub(crate) fn outputs(&self) -> impl Iterator<Item = &Arc<OpenLog>> {
        self.appends.iter().map(|it| &it.log)
    }

    pub(crate) fn inputs(&self) -> impl Iterator<Item = &Arc<OpenLog>> {
        self.acks.iter().map(|it| &it.0)
    }

    pub(crate) fn size_bound(&self) -> usize {
        self.appends.iter().map(|it| size_bound(&it.records)).sum()
    }

    pub(crate) fn appends_to(&self, log: &Arc<OpenLog>) -> bool {
        self.outputs().any(|it| Arc::ptr_eq(it, log))
    }

    /// Returns the keys of the acknowledged consumers.
    pub(crate) fn consumers(&self) -> impl Iterator<Item = &String> {
        self.acks.iter().map(|it| &it.1.key)
    }

    pub(crate) fn take_outcome(&self) -> Result<Vec<u64>> {
        self.outcome.lock().take().unwrap_or_else(|| Err(interrupted()))
    }
}

pub(super) fn interrupted() -> Error {
    Error::new(ErrorKind::Storage, "a panic interrupted the atomic write").needing_reopen(true)
}
