//! The store's clock. A release accepts no clock, so its ticks are short sleeps.

use std::sync::Arc;
use std::time::Duration;

use alluvium_store::Options;
use alluvium_store::log_manager::{Clock as _, ManualClock, SystemClock};
use alluvium_store::record_format::Timestamp;

const IS_MANUAL: bool = cfg!(feature = "unreleased");

/// The unit of every duration in a generated config, in milliseconds.
pub const TICK_MS: u64 = if IS_MANUAL { 60_000 } else { 2 };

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
        #[cfg(feature = "unreleased")]
        return Options::default().clock(self.0.clone());
        #[cfg(not(feature = "unreleased"))]
        Options::default()
    }

    pub fn now_ms(&self) -> u64 {
        if IS_MANUAL { self.0.now() } else { SystemClock.now() }.get().unsigned_abs()
    }

    pub fn advance(&self, ticks: u64) {
        if IS_MANUAL {
            self.0.advance_ms((ticks * TICK_MS).cast_signed());
        } else {
            std::thread::sleep(Duration::from_millis(ticks * TICK_MS));
        }
    }
}
