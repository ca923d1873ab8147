//! The background task of a tiered partition: uploads, retention and final deletion.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::metrics::{self, Sizes};
use super::{Disposal, Entry, Mode, Tiering};

const FIRST_BACKOFF: Duration = Duration::from_millis(250);

impl Tiering {
    pub(super) async fn maintain(self: Arc<Self>, entry: Arc<Entry>) {
        let (name, mut failures, mut sizes) = (entry.log.log().name(), 0, Sizes::default());
        loop {
            sizes.measure(&entry);
            let result = self.pass(&entry).await;
            sizes.measure(&entry);
            if let Some(disposal) = entry.retired.get() {
                return self.dispose(name, disposal).await;
            }
            let pause = if let Err(error) = result {
                self.back_off(name, &mut failures, &error)
            } else {
                failures = 0;
                self.settings.task_interval
            };
            timeout(pause, entry.wake.notified()).await.ok();
        }
    }

    async fn pass(&self, entry: &Arc<Entry>) -> anyhow::Result<()> {
        if entry.retired.get().is_some() {
            return Ok(());
        }
        let moved = entry.moved.lock().take();
        if let Some(sent) = moved {
            return self.rebuild(entry, sent).await;
        }
        // The role first: a leader must know everything that its predecessors recorded.
        let (epoch, entry) = (entry.leadership(), Arc::clone(entry));
        entry.catch_up().await?;
        let work = move || {
            let result = match epoch {
                Some(_) => entry.log.run_leader(&|| entry.leadership() == epoch),
                None => entry.log.apply_local_retention().map(drop),
            };
            if let Mode::Replica(partition, _) = &entry.mode {
                partition.publish();
            }
            result
        };
        let pool = if epoch.is_some() { &self.copiers } else { &self.followers };
        Ok(self.blocking(pool, work).await?)
    }

    /// Carries out `disposal`, retrying until it succeeds.
    pub(super) async fn dispose(&self, name: &str, disposal: &Disposal) {
        let mut failures = 0;
        loop {
            let result = match disposal {
                Disposal::Keep => Ok(()),
                Disposal::DeleteStandalone(deletion) => self.delete_standalone(deletion).await,
                Disposal::DeleteReplicated(catalog) => self.delete_replicated(catalog).await,
            };
            let Err(error) = result else { return };
            sleep(self.back_off(name, &mut failures, &error)).await;
        }
    }

    /// Reports a failure and returns the time until the next attempt.
    fn back_off(&self, log: &str, failures: &mut u32, error: &anyhow::Error) -> Duration {
        *failures = failures.saturating_add(1);
        metrics::task_failed();
        if failures.is_power_of_two() {
            tracing::warn!(log, failures, "a tiered storage task failed; retrying: {error:#}");
        }
        (FIRST_BACKOFF * (1 << (*failures - 1).min(7))).min(self.settings.task_interval)
    }
}
