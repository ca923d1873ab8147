//! The only way to start a task, so that none can block a runtime thread on a disk.
//!
//! `broker/clippy.toml` rejects tokio's own calls in the other modules.
#![expect(clippy::disallowed_methods, reason = "this module wraps tokio's own calls")]

use std::ops::{Deref, DerefMut};

use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

use super::inline::with_disk_handoff;

/// Starts a task that hands its thread's other tasks to another thread before a disk wait.
pub(crate) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(with_disk_handoff(task))
}

/// A [`JoinSet`] whose tasks start like those of [`spawn`].
#[derive(Debug)]
pub(crate) struct TaskSet<T>(JoinSet<T>);

impl<T: Send + 'static> TaskSet<T> {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) {
        self.spawn_on(task, &Handle::current());
    }

    pub(crate) fn spawn_on(&mut self, task: impl Future<Output = T> + Send + 'static, on: &Handle) {
        self.0.spawn_on(with_disk_handoff(task), on);
    }

    pub(crate) async fn join_all(self) -> Vec<T> {
        self.0.join_all().await
    }
}

impl<T> Default for TaskSet<T> {
    fn default() -> Self {
        Self(JoinSet::new())
    }
}

impl<T> Deref for TaskSet<T> {
    type Target = JoinSet<T>;

    fn deref(&self) -> &JoinSet<T> {
        &self.0
    }
}

impl<T> DerefMut for TaskSet<T> {
    fn deref_mut(&mut self) -> &mut JoinSet<T> {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use alluvium_platform::blocking;
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn a_disk_wait_leaves_the_only_worker_to_other_tasks() {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (release, held) = channel();
        let waited = runtime.block_on(async {
            spawn(async move {
                let mut others = TaskSet::new();
                others.spawn(async move { release.send(()) });
                blocking::run(|| held.recv_timeout(Duration::from_mins(1)))
            })
            .await
        });
        assert_eq!(waited.unwrap(), Ok(()));
    }

    #[test]
    fn a_runtime_without_workers_waits_in_place() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let waited = runtime.block_on(async { spawn(async { blocking::run(|| 7) }).await });
        assert_eq!(waited.unwrap(), 7);
    }
}
