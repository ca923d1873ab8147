//! Conversions between [`Timestamp`] and [`SystemTime`].

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::Timestamp;

/// Rounds toward the Unix epoch, and saturates.
impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        let ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        let since = time.duration_since(UNIX_EPOCH);
        Self::new(since.map_or_else(|before| ms(before.duration()).saturating_neg(), ms))
    }
}

impl Timestamp {
    /// Converts to a system time. Returns `None` if the platform cannot represent it.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::{Duration, UNIX_EPOCH};
    ///
    /// use alluvium_record_format::Timestamp;
    ///
    /// let time = Timestamp::from(UNIX_EPOCH + Duration::from_micros(1_999));
    /// assert_eq!(time.to_system_time(), Some(UNIX_EPOCH + Duration::from_millis(1)));
    ///
    /// let before = UNIX_EPOCH - Duration::from_secs(2);
    /// assert_eq!(Timestamp::from(before), Timestamp::new(-2_000));
    /// assert_eq!(Timestamp::new(-2_000).to_system_time(), Some(before));
    /// ```
    #[must_use]
    pub fn to_system_time(self) -> Option<SystemTime> {
        let span = Duration::from_millis(self.get().unsigned_abs());
        if self.get() < 0 { UNIX_EPOCH.checked_sub(span) } else { UNIX_EPOCH.checked_add(span) }
    }
}
