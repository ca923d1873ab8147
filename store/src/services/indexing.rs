//! The thread that writes key indexes in the background. It exists only while it has work.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crate::log::OpenLog;
use crate::log::registry::Registry;

/// The shortest time without a lookup after which a log releases its indexes.
const MIN_IDLE_MS: i64 = 2000;

/// Dropping it waits for the thread.
#[derive(Default)]
pub(super) struct Indexing {
    thread: Option<JoinHandle<()>>,
    /// When the idle logs were last determined, on the monotonic clock.
    aged_ms: i64,
}

impl Indexing {
    /// Starts to index the `active` logs, and to release the indexes unused for `period_ms`.
    pub(super) fn start(&mut self, logs: &Registry, active: &[Arc<OpenLog>], period_ms: i64) {
        let due: Vec<_> = active.iter().filter(|it| it.needs_indexing()).cloned().collect();
        if self.thread.as_ref().is_some_and(|it| !it.is_finished()) {
            for log in due {
                log.touch();
            }
            return;
        }
        let (now_ms, mut idle) = (logs.disk.clock.monotonic_ms(), Vec::new());
        if now_ms.abs_diff(self.aged_ms) >= period_ms.max(MIN_IDLE_MS).unsigned_abs() {
            (self.aged_ms, idle) = (now_ms, logs.key_budget.take_idle());
        }
        if due.is_empty() && idle.is_empty() {
            return;
        }
        let work = move || {
            for log in &idle {
                log.release_key_indexes();
            }
            due.iter().filter(|it| it.continue_indexing()).for_each(|it| it.touch());
        };
        let spawned = thread::Builder::new().name("store-index".into()).spawn(work.clone());
        self.thread = spawned.inspect_err(|_| work()).ok();
    }
}

impl Drop for Indexing {
    fn drop(&mut self) {
        // The panic hook has already reported any panic.
        drop(self.thread.take().map(JoinHandle::join));
    }
}
