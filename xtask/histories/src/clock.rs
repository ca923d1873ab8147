//! The store's manual clock.

use std::sync::Arc;

use alluvium_store::Options;
use alluvium_store::log_manager::tasks::{Clock as _, ManualClock};
use alluvium_store::record_format::Timestamp;

/// The unit of every duration in a generated config, in milliseconds.
pub const TICK_MS: u64 = 60_000;

#[derive(Clone, Debug)]
pub struct Clock(Arc<ManualClock>);

impl Default for Clock {
    fn default() -> Self {
        Self(Arc::new(ManualClock::new(Timestamp::new(1_700_000_000_000))))
    }
}

impl Clock {
    /// Returns the options of a store that uses this clock.
    pub fn options(&self) -> Options {
        Options::default().clock(self.0.clone())
    }

    pub fn now_ms(&self) -> u64 {
        self.0.now().get().unsigned_abs()
    }

    pub fn advance(&self, ticks: u64) {
        self.0.advance_ms((ticks * TICK_MS).cast_signed());
    }
}
