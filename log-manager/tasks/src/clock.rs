//! Sources of wall clock and monotonic time.

use std::fmt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use alluvium_record_format::Timestamp;

/// A source of wall clock time, used for timestamps, segment rolling and retention.
#[doc(alias = "Time")]
pub trait Clock: fmt::Debug + Send + Sync {
    /// Returns the current time in milliseconds since the Unix epoch.
    fn now(&self) -> Timestamp;

    /// Returns the milliseconds since an arbitrary instant, for timers.
    ///
    /// Defaults to [`now`](Self::now). A clock that can step should override this.
    fn monotonic_ms(&self) -> i64 {
        self.now().get()
    }
}

/// The operating system's clocks.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "callers construct it as `SystemClock`")]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        #[expect(clippy::disallowed_methods, reason = "the only reader of the system clock")]
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp::new(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn monotonic_ms(&self) -> i64 {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        i64::try_from(START.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

/// The time of a [`Clock`] as it would be without any step since the start.
#[derive(Clone, Copy, Debug)]
pub struct SteadyTime {
    /// The wall clock time at which the monotonic clock was 0.
    origin_ms: i64,
}

impl SteadyTime {
    /// Starts at the current time of `clock`.
    #[must_use]
    pub fn start(clock: &dyn Clock) -> Self {
        Self { origin_ms: clock.now().get().saturating_sub(clock.monotonic_ms()) }
    }

    /// Returns the current time, from the same `clock`.
    #[must_use]
    pub fn now(self, clock: &dyn Clock) -> Timestamp {
        Timestamp::new(self.origin_ms.saturating_add(clock.monotonic_ms()))
    }
}

/// A clock that changes only when set or advanced, for tests and replays.
///
/// # Examples
///
/// ```
/// # use alluvium_tasks::{Clock, ManualClock};
/// # use alluvium_record_format::Timestamp;
/// let clock = ManualClock::new(Timestamp::new(1_000));
/// clock.advance_ms(5);
/// assert_eq!(clock.now(), Timestamp::new(1_005));
/// ```
#[derive(Debug, Default)]
#[doc(alias = "MockTime")]
pub struct ManualClock(AtomicI64);

impl ManualClock {
    /// Creates a clock set to `now`.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self(AtomicI64::new(now.get()))
    }

    /// Sets the time.
    pub fn set(&self, now: Timestamp) {
        self.0.store(now.get(), Ordering::Release);
    }

    /// Advances the time by `ms` milliseconds, which may be negative.
    pub fn advance_ms(&self, ms: i64) {
        self.0.fetch_add(ms, Ordering::AcqRel);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp::new(self.0.load(Ordering::Acquire))
    }
}
