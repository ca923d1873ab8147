//! Checks that `Store::health` raises no false alarm.

use alluvium_store::Store;
use anyhow::Result;

/// Fails if the store reports a problem that the workloads do not cause. They do block writers and
/// delete unacknowledged records, and `has_shortages` lets background tasks fail.
pub fn check(store: &Store, has_shortages: bool) -> Result<()> {
    let mut health = store.health();
    for log in &mut health.logs {
        (log.blocked_for, log.consumers) = Default::default();
    }
    health.tasks.retain(|_| !has_shortages);
    anyhow::ensure!(health.is_healthy(), "the store is unhealthy: {health}");
    Ok(())
}
