//! The age of an only copy's records, which counts from their arrival.
//!
//! Arrivals are in [`SteadyTime`], so that no step of the clock ages a record. A segment's
//! modification time carries its arrival to the next open.

use std::sync::atomic::{AtomicI64, Ordering};

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{FileKind, Segment};

use super::{Log, LogError, Shared};
use crate::hosting::{Hosting, Tiering};
use crate::retention::arrival_at;
use crate::tasks::{Clock, SteadyTime, SystemClock};

/// A smaller difference between two clocks is no step.
const TOLERANCE_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct Ages {
    steady: SteadyTime,
    opened_at: Timestamp,
    end_at_open: Offset,
    /// How far the wall clock was ahead of the steady time at the last check.
    skew_ms: AtomicI64,
}

impl Ages {
    pub(super) fn new(steady: Option<SteadyTime>, clock: &dyn Clock, end_at_open: Offset) -> Self {
        let steady = steady.unwrap_or_else(|| SteadyTime::start(clock));
        let opened_at = steady.now(clock);
        let skew_ms = clock.now().get().saturating_sub(opened_at.get()).into();
        Self { steady, opened_at, end_at_open, skew_ms }
    }
}

impl Shared {
    pub(super) fn steady_now(&self) -> Timestamp {
        self.ages.steady.now(&*self.clock)
    }

    fn skew_ms(&self) -> i64 {
        self.clock.now().get().saturating_sub(self.steady_now().get())
    }

    fn counts_from_arrival(&self) -> bool {
        self.copies.is_sole() && !self.config.load().retention_by_timestamp()
    }

    /// Returns about when a segment got its first record, in steady time.
    pub(super) fn first_arrival(&self, segment: &Segment) -> Timestamp {
        let Ages { opened_at, end_at_open, .. } = self.ages;
        let birth = segment.birth().filter(|_| segment.base_offset() >= end_at_open);
        let of_file = || {
            let file = segment.path(FileKind::Log).metadata().ok()?;
            Some(opened_at.min(file.created().or_else(|_| file.modified()).ok()?.into()))
        };
        let of_birth = |time: Timestamp| time.get().saturating_sub(self.skew_ms()).into();
        // A step of the clock since the birth must not move it out of this open.
        let birth = birth.map(|it| opened_at.max(of_birth(it.now)));
        birth.or_else(of_file).unwrap_or(opened_at)
    }

    /// Stores the arrivals if the modification times that the kernel has set are wrong: after a
    /// step of the clock, or if the log has a clock of its own.
    pub(super) fn store_arrivals_after_step(&self) {
        let skew_ms = self.skew_ms();
        let step_ms = self.ages.skew_ms.swap(skew_ms, Ordering::Relaxed).abs_diff(skew_ms);
        if step_ms.max(self.clock.now().get().abs_diff(SystemClock.now().get())) > TOLERANCE_MS {
            self.store_arrivals();
        }
    }

    /// Corrects the modification times that differ from the observed arrivals.
    pub(super) fn store_arrivals(&self) {
        let skew_ms = self.skew_ms();
        for segment in self.owned_segments().all() {
            let Some(arrival) = segment.observed_arrival() else { continue };
            let time = arrival.get().saturating_add(skew_ms);
            if segment.modified().is_ok_and(|it| it.get().abs_diff(time) > TOLERANCE_MS) {
                // After a failure, the record timestamps still protect the segment.
                drop(segment.set_modified(time.into()));
            }
        }
    }

    /// Returns the steady time at which retention rolls the active segment.
    ///
    /// Appends roll by record time. If that stands still, each append would keep all earlier
    /// records of the segment from expiring. An ordinary segment is rolled or deleted before this.
    fn roll_deadline(&self) -> Option<Timestamp> {
        let config = self.config.load();
        let keep_ms = config.retention_ms().filter(|_| config.cleanup_policy().deletes())?;
        let segments = self.owned_segments();
        let active = Some(segments.active()).filter(|it| it.size_bytes() > 0)?;
        let span_ms = keep_ms.saturating_add(config.roll_ms());
        self.counts_from_arrival().then(|| later(self.first_arrival(active), span_ms))
    }
}

impl Log {
    pub(super) fn roll_for_retention(&self) -> Result<(), LogError> {
        if self.shared.roll_deadline().is_some_and(|it| it < self.shared.steady_now()) {
            self.roll()?;
        }
        Ok(())
    }
}

impl Hosting<'_> {
    /// Returns the time after which [`delete_old_segments`](Log::delete_old_segments) has work
    /// because of the age of an unchanged log.
    ///
    /// # Errors
    ///
    /// Returns `Segment` if timestamps cannot be read.
    pub fn retention_deadline(self) -> Result<Option<Timestamp>, LogError> {
        let shared = &self.log.shared;
        let segments = shared.owned_segments();
        let first = segments.first();
        let mut expiry = None;
        if let Some(keep_ms) = self.log.config().retention_ms().filter(|_| first.size_bytes() > 0) {
            let arrival = self.log.tiering().arrival(Some(first), Timestamp::default())?;
            expiry =
                Some(later(first.largest_timestamp()?.max(arrival.unwrap_or_default()), keep_ms));
        }
        let steady = [shared.roll_deadline(), shared.erasure_deadline()].into_iter().flatten();
        Ok(steady.map(|it| it.get().saturating_add(shared.skew_ms()).into()).chain(expiry).min())
    }
}

impl Tiering<'_> {
    /// Returns the time from which retention must also count the age of a segment, or `None` if its
    /// timestamps suffice. Without a `local` copy, the segment has arrived when it was `uploaded`.
    ///
    /// # Errors
    ///
    /// Returns `Segment` if the local file cannot be read.
    pub fn arrival(
        self,
        local: Option<&Segment>,
        uploaded: Timestamp,
    ) -> Result<Option<Timestamp>, LogError> {
        let shared = &self.log.shared;
        if !shared.counts_from_arrival() {
            return Ok(None);
        }
        let steady_now = shared.steady_now();
        let arrival = local.map_or(Ok(uploaded), |it| it.arrival(steady_now))?;
        Ok(Some(arrival_at(arrival, steady_now, self.log.now())))
    }
}

pub(super) fn later(time: Timestamp, ms: u64) -> Timestamp {
    time.get().saturating_add_unsigned(ms).into()
}
