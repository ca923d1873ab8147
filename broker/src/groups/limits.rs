//! Limits on the number of groups and their memory, shared by all shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use kafka_protocol::ResponseError;

use super::Outcome;
use crate::settings::GroupSettings;

/// The settings and the current usage. Concurrent requests can exceed a limit by one request each.
#[derive(Debug)]
pub(super) struct Limits {
    pub(super) settings: GroupSettings,
    groups: Arc<AtomicUsize>,
    bytes: Arc<AtomicUsize>,
}

impl Limits {
    pub(super) fn new(settings: GroupSettings) -> Arc<Self> {
        Arc::new(Self { settings, groups: Arc::default(), bytes: Arc::default() })
    }

    /// Checks that one more group fits.
    pub(super) fn check_group(&self) -> Outcome {
        check(&self.groups, 1, self.settings.max_groups, GroupSettings::MAX_GROUPS)
    }

    /// Checks that `growth` more bytes fit. Zero always fits, so existing groups keep working.
    pub(super) fn check_bytes(&self, growth: usize) -> Outcome {
        check(&self.bytes, growth, self.settings.max_memory_bytes, GroupSettings::MAX_MEMORY)
    }

    pub(super) fn charge_group(&self) -> Charge {
        Charge::new(&self.groups, 1)
    }

    pub(super) fn charge_bytes(&self, bytes: usize) -> Charge {
        Charge::new(&self.bytes, bytes)
    }
}

fn check(used: &AtomicUsize, growth: usize, max: usize, limit: &str) -> Outcome {
    if growth > 0 && used.load(Relaxed).saturating_add(growth) > max {
        return Err(exceeded(limit, max, ResponseError::PolicyViolation));
    }
    Ok(())
}

/// Logs the limit behind `error`, because most group responses have no message field.
pub(super) fn exceeded(limit: &str, max: usize, error: ResponseError) -> ResponseError {
    tracing::warn!(limit, max, %error, "group request exceeds a limit");
    error
}

/// A share of a usage counter, released on drop.
#[derive(Debug)]
pub(super) struct Charge {
    total: Arc<AtomicUsize>,
    amount: usize,
}

impl Charge {
    fn new(total: &Arc<AtomicUsize>, amount: usize) -> Self {
        total.fetch_add(amount, Relaxed);
        Self { total: Arc::clone(total), amount }
    }

    pub(super) const fn get(&self) -> usize {
        self.amount
    }

    pub(super) fn set(&mut self, amount: usize) {
        self.total.fetch_add(amount.wrapping_sub(self.amount), Relaxed);
        self.amount = amount;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
