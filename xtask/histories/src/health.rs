//! Checks that `Store::health` raises no false alarm.

use alluvium_store::Store;
use anyhow::Result;

/// Fails if the store reports a problem that the workloads do not cause. They do block writers and
/// delete unacknowledged records, and `has_shortages` lets background tasks fail.
#[cfg(feature = "unreleased")]
pub fn check(store: &Store, has_shortages: bool) -> Result<()> {
    let mut health = store.health();
    for log in &mut health.logs {
        (log.blocked_for, log.consumers) = Default::default();
    }
    health.tasks.retain(|_| !has_shortages);
    anyhow::ensure!(health.is_healthy(), "the store is unhealthy: {health}");
    Ok(())
}

/// Accepts any report, because the search of a release looks for other faults.
#[cfg(not(feature = "unreleased"))]
pub fn check(_: &Store, _: bool) -> Result<()> {
    Ok(())
}
