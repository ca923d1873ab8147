//! The age of an only copy's records, which counts from their arrival.
//!
//! Arrivals are in [`SteadyTime`], so that no step of the clock ages a record. A segment's
//! modification time carries its arrival to the next open.

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{FileKind, Segment};

use super::{Log, LogError, Shared};
use crate::hosting::{Cleaning, Hosting, Tiering};
use crate::retention::{arrival_at, later_arrival};
use crate::sync::Mutex;
use crate::tasks::{Clock, SteadyTime, SystemClock};

/// A smaller difference between two clocks is no step.
const TOLERANCE_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct Ages {
    steady: SteadyTime,
    opened_at: Timestamp,
    end_at_open: Offset,
    skew: Mutex<Skew>,
}

/// How far the wall clock is ahead of the steady time.
#[derive(Clone, Copy, Debug, Default)]
struct Skew {
    last_ms: i64,
    /// The steady time of the last step, and the least skew before the recent ones.
    stepped: Option<(Timestamp, i64)>,
}

impl Ages {
    pub(super) fn new(steady: Option<SteadyTime>, clock: &dyn Clock, end_at_open: Offset) -> Self {
        let steady = steady.unwrap_or_else(|| SteadyTime::start(clock));
        let opened_at = steady.now(clock);
        Self { steady, opened_at, end_at_open, skew: Mutex::default() }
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

    /// Notices a step of the clock, and returns the least skew before the steps of the last
    /// `delete.retention.ms`. Older steps are older than any tombstone that must stay.
    fn observe_clock(&self) -> Option<i64> {
        let (now, skew_ms) = (self.steady_now(), self.skew_ms());
        let keep_ms = self.config.load().delete_retention_ms();
        let mut skew = self.ages.skew.lock();
        let before_ms = std::mem::replace(&mut skew.last_ms, skew_ms);
        skew.stepped.take_if(|it| later(it.0, keep_ms) < now);
        let has_stepped = before_ms.abs_diff(skew_ms) > TOLERANCE_MS;
        if has_stepped {
            skew.stepped = Some((now, skew.stepped.map_or(before_ms, |it| it.1.min(before_ms))));
        }
        let least_ms = skew.stepped.map(|it| it.1);
        drop(skew);
        if has_stepped {
            self.store_arrivals();
        }
        least_ms
    }

    /// Stores the arrivals if the modification times that the kernel has set are wrong: after a
    /// step of the clock, or if the log has a clock of its own.
    pub(super) fn store_arrivals_after_step(&self) {
        self.observe_clock();
        if self.clock.now().get().abs_diff(SystemClock.now().get()) > TOLERANCE_MS {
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
        // Compaction can leave the first segment empty, and it still expires first.
        let has_records = self.log.size_bytes() > 0;
        let config = shared.config.load();
        if let Some(keep_ms) = config.retention_ms().filter(|_| has_records) {
            let largest = first.largest_timestamp()?;
            let arrival = later_arrival(first, largest, &config, shared.retention_state(None))?;
            expiry = Some(later(arrival.unwrap_or(largest), keep_ms));
        }
        let steady = [shared.roll_deadline(), shared.erasure_deadline()].into_iter().flatten();
        Ok(steady.map(|it| it.get().saturating_add(shared.skew_ms()).into()).chain(expiry).min())
    }
}

impl Cleaning<'_> {
    /// Returns the time to compare delete horizons with: `now`, but for an only copy without the
    /// recent forward steps of the clock.
    #[must_use]
    pub fn expiry_time(self, now: Timestamp) -> Timestamp {
        let shared = &self.log.shared;
        let skew_ms = shared.counts_from_arrival().then(|| shared.observe_clock()).flatten();
        skew_ms.map_or(now, |it| now.min(shared.steady_now().get().saturating_add(it).into()))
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
