//! Retention decisions, shared by logs and tools. Nothing here modifies a file.

mod transactions;

use std::iter::Peekable;
use std::ops::Range;
use std::sync::Arc;

use alluvium_node::LogConfig;
use alluvium_platform::Shortage;
use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{Segment, SegmentError};

use self::transactions::Stop;
pub(crate) use self::transactions::{LastPauses, pause_after};

/// A reason to delete a segment.
///
/// Source: `UnifiedLog.deleteOldSegments` in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum RetentionRule {
    /// The whole segment is below the log start offset.
    LogStart,
    /// The log would still contain at least `retention.bytes` without the segment.
    Size,
    /// The segment's newest record is older than `retention.ms`.
    Time,
}

impl RetentionRule {
    /// Returns the rules that apply to a log, in evaluation order.
    pub(crate) fn of(config: &LogConfig) -> &'static [Self] {
        // Only the remote log metadata says which segments of a tiered log have been uploaded.
        if config.cleanup_policy().deletes() && !config.remote_storage() {
            &[Self::LogStart, Self::Size, Self::Time]
        } else {
            &[Self::LogStart]
        }
    }
}

/// The log offsets and time that retention is evaluated against.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[expect(clippy::partial_pub_fields, reason = "`only_copy` sets the others together")]
pub struct RetentionState {
    /// The first readable offset.
    pub log_start_offset: Offset,
    /// The offset after the last record.
    pub log_end_offset: Offset,
    /// Segments that end above this offset are never deleted.
    pub high_watermark: Offset,
    /// The current time.
    pub now: Timestamp,
    /// The steady time, if the log is an only copy.
    steady_now: Option<Timestamp>,
    /// The first offset of a transaction that no limit may split.
    held_from: Option<Offset>,
}

impl RetentionState {
    /// Creates the state of a fully replicated log, whose high watermark is its log end offset.
    #[must_use]
    pub const fn new(log_start_offset: Offset, log_end_offset: Offset, now: Timestamp) -> Self {
        let high_watermark = log_end_offset;
        Self {
            log_start_offset,
            log_end_offset,
            high_watermark,
            now,
            steady_now: None,
            held_from: None,
        }
    }

    /// Applies the rules of an only copy: a record's age counts from its arrival, and no limit
    /// splits a transaction. `steady_now` is the current time without the clock's recent steps.
    #[must_use]
    pub const fn only_copy(mut self, steady_now: Timestamp, last_stable_offset: Offset) -> Self {
        (self.steady_now, self.held_from) = (Some(steady_now), Some(last_stable_offset));
        self
    }

    /// Sets the high watermark.
    #[must_use]
    pub const fn high_watermark(mut self, offset: Offset) -> Self {
        self.high_watermark = offset;
        self
    }
}

/// The result of evaluating one retention rule on one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub enum RetentionFinding {
    /// The segment is not fully replicated, so no rule may delete it.
    #[non_exhaustive]
    AboveHighWatermark {
        /// The next segment's base offset, or the log end offset.
        end: Offset,
    },
    /// The segment reaches a transaction that is open, or that has not expired as a whole.
    #[non_exhaustive]
    InTransaction {
        /// The first offset of the transaction.
        first_offset: Offset,
    },
    /// The segment is the active segment and is empty.
    EmptyActive,
    /// The rule is disabled in the topic's configuration.
    Off,
    /// The values compared by [`RetentionRule::LogStart`].
    #[non_exhaustive]
    Starts {
        /// The base offset of the next segment; `None` for the active one. If an overlap hides
        /// records at or after the log start offset, this is the offset after them.
        next: Option<Offset>,
        /// The log start offset.
        log_start: Offset,
    },
    /// The values compared by [`RetentionRule::Size`].
    #[non_exhaustive]
    Holds {
        /// Size of the log without this segment and all earlier ones.
        rest_bytes: Option<u64>,
        /// `retention.bytes`.
        keep_bytes: u64,
    },
    /// The values compared by [`RetentionRule::Time`].
    #[non_exhaustive]
    Ages {
        /// The largest record timestamp. It is the file's modification time if there is none, or
        /// if the records of an only copy have arrived later.
        largest: Timestamp,
        /// Whether `largest` is the file's modification time.
        is_of_file: bool,
        /// `retention.ms`.
        keep_ms: u64,
        /// The current time.
        now: Timestamp,
    },
}

impl RetentionFinding {
    /// Returns `true` if the rule deletes the segment, provided that all earlier ones are deleted.
    #[must_use]
    pub fn lets_go(&self) -> bool {
        match *self {
            Self::AboveHighWatermark { .. }
            | Self::InTransaction { .. }
            | Self::EmptyActive
            | Self::Off => false,
            Self::Starts { next, log_start } => next.is_some_and(|next| next <= log_start),
            Self::Holds { rest_bytes, keep_bytes } => {
                rest_bytes.is_some_and(|rest| rest >= keep_bytes)
            }
            Self::Ages { largest, keep_ms, now, .. } => {
                let age = now.get().saturating_sub(largest.get());
                u64::try_from(age).is_ok_and(|age| age > keep_ms)
            }
        }
    }

    /// Returns `true` if a future timestamp blocks time-based deletion of this segment and all
    /// later ones.
    #[must_use]
    pub fn is_from_the_future(&self) -> bool {
        matches!(self, Self::Ages { largest, now, .. } if largest > now)
    }
}

/// Evaluates one rule on each segment, oldest first. Timestamps are read lazily.
#[derive(Debug)]
pub(crate) struct RuleEvaluator<'a, S: Iterator<Item = &'a Arc<Segment>>> {
    rule: RetentionRule,
    config: &'a LogConfig,
    state: RetentionState,
    rest: Peekable<S>,
    rest_bytes: u64,
    stop: Option<Stop>,
}

impl<'a, S: Iterator<Item = &'a Arc<Segment>> + Clone> RuleEvaluator<'a, S> {
    pub(crate) fn new(
        rule: RetentionRule,
        config: &'a LogConfig,
        mut state: RetentionState,
        segments: S,
        pauses: &LastPauses,
    ) -> Result<Self, SegmentError> {
        let mut stop = None;
        // A trim is the caller's request, and local retention deletes no record.
        if rule == RetentionRule::LogStart || config.remote_storage() {
            state.held_from = None;
        }
        if let Some(open_from) = state.held_from {
            let mut reached = Vec::new();
            for (segment, found) in
                segments.clone().zip(Self::with(rule, config, state, segments.clone()))
            {
                reached.push(&**segment);
                if !found?.lets_go() {
                    stop = pauses.stop(&reached, state.log_start_offset);
                    state.held_from = Some(stop.map_or(open_from, |it| it.offset().min(open_from)));
                    break;
                }
            }
        }
        Ok(Self { stop, ..Self::with(rule, config, state, segments) })
    }

    /// Returns the offset to which the log start offset must rise before a segment is deleted. The
    /// segment that has it begins with the rest of an expired transaction.
    pub(crate) fn new_start(&self) -> Option<Offset> {
        let Some(Stop::Pause(pause)) = self.stop else { return None };
        (pause > self.state.log_start_offset).then_some(pause)
    }

    fn with(
        rule: RetentionRule,
        config: &'a LogConfig,
        state: RetentionState,
        segments: S,
    ) -> Self {
        // Only the size rule needs the total.
        let sized = (rule == RetentionRule::Size).then(|| segments.clone());
        let sizes = sized.into_iter().flatten().map(|segment| u64::from(segment.size_bytes()));
        Self { rule, config, state, rest_bytes: sizes.sum(), rest: segments.peekable(), stop: None }
    }

    fn evaluate(
        &self,
        segment: &Segment,
        next: Option<Offset>,
    ) -> Result<RetentionFinding, SegmentError> {
        let end = next.unwrap_or(self.state.log_end_offset);
        if self.state.high_watermark < end {
            return Ok(RetentionFinding::AboveHighWatermark { end });
        }
        if next.is_none() && segment.size_bytes() == 0 {
            return Ok(RetentionFinding::EmptyActive);
        }
        let found = match self.rule {
            RetentionRule::LogStart => {
                let live = self.state.log_start_offset..self.state.log_end_offset;
                let next = next.map(|next| end_of(segment, next, live)).transpose()?;
                RetentionFinding::Starts { next, log_start: self.state.log_start_offset }
            }
            RetentionRule::Size => match self.config.retention_bytes() {
                None => RetentionFinding::Off,
                Some(keep_bytes) => {
                    let rest_bytes = self.rest_bytes.checked_sub(segment.size_bytes().into());
                    RetentionFinding::Holds { rest_bytes, keep_bytes }
                }
            },
            RetentionRule::Time => match self.config.retention_ms() {
                None => RetentionFinding::Off,
                Some(keep_ms) => self.age(segment, keep_ms)?,
            },
        };
        let held = self.state.held_from.filter(|it| *it < end && found.lets_go());
        Ok(held.map_or(found, |first_offset| RetentionFinding::InTransaction { first_offset }))
    }

    fn age(&self, segment: &Segment, keep_ms: u64) -> Result<RetentionFinding, SegmentError> {
        let mut largest = segment.largest_timestamp()?;
        let age = self.state.now.get().saturating_sub(largest.get());
        if u64::try_from(age).is_ok_and(|age| age > keep_ms) {
            largest = segment.confirmed_timestamp()?;
        }
        let is_of_file = !has_timestamps(segment)?;
        let now = self.state.now;
        let found = RetentionFinding::Ages { largest, is_of_file, keep_ms, now };
        // The arrival costs a system call, and can only make a timestamped segment younger.
        if !found.lets_go() && !is_of_file {
            return Ok(found);
        }
        let Some(arrival) = later_arrival(segment, largest, self.config, self.state)? else {
            return Ok(found);
        };
        let by_arrival =
            RetentionFinding::Ages { largest: arrival, is_of_file: true, keep_ms, now };
        Ok(if by_arrival.lets_go() && !is_of_file { found } else { by_arrival })
    }
}

fn has_timestamps(segment: &Segment) -> Result<bool, SegmentError> {
    Ok(segment.max_timestamp()?.is_some_and(|it| it.timestamp.get() >= 0))
}

/// Returns the arrival of a segment, if its age counts from there instead of from `largest`.
pub(crate) fn later_arrival(
    segment: &Segment,
    largest: Timestamp,
    config: &LogConfig,
    state: RetentionState,
) -> Result<Option<Timestamp>, SegmentError> {
    let Some(steady_now) = state.steady_now.filter(|_| !config.retention_by_timestamp()) else {
        return Ok(None);
    };
    let arrival = match segment.arrival(steady_now) {
        // Retention is the way past a lost segment.
        Err(SegmentError::Gone { .. }) => return Ok(None),
        arrival => arrival_at(arrival?, steady_now, state.now),
    };
    // Without timestamps, `largest` is the file's time, which can be wrong.
    Ok((arrival > largest || !has_timestamps(segment)?).then_some(arrival))
}

/// Converts an arrival from steady time to that of the wall clock, which is at `now`.
pub(crate) const fn arrival_at(
    arrival: Timestamp,
    steady_now: Timestamp,
    now: Timestamp,
) -> Timestamp {
    Timestamp::new(now.get().saturating_sub(steady_now.get().saturating_sub(arrival.get())))
}

/// Returns `next`, the base offset after `segment`, unless it hides records in the `live` range.
pub(crate) fn end_of(
    segment: &Segment,
    next: Offset,
    live: Range<Offset>,
) -> Result<Offset, SegmentError> {
    if next > live.start {
        return Ok(next);
    }
    match segment.next_offset() {
        Ok(end) if end > live.start && end <= live.end => Ok(end),
        Err(error) if Shortage::of(&error).is_some() => Err(error),
        // A trim must be able to delete a corrupt or missing segment.
        _ => Ok(next),
    }
}

impl<'a, S: Iterator<Item = &'a Arc<Segment>> + Clone> Iterator for RuleEvaluator<'a, S> {
    type Item = Result<RetentionFinding, SegmentError>;

    fn next(&mut self) -> Option<Self::Item> {
        let segment = self.rest.next()?;
        let next = self.rest.peek().map(|next| next.base_offset());
        let found = self.evaluate(segment, next);
        self.rest_bytes = self.rest_bytes.saturating_sub(segment.size_bytes().into());
        Some(found)
    }
}

/// The decision of one retention rule for one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct RetentionVerdict {
    /// The rule.
    pub rule: RetentionRule,
    /// The result for this segment in isolation.
    pub finding: RetentionFinding,
    /// Base offset of the first earlier segment that this rule retains, if any. It blocks deletion,
    /// because retention removes only a prefix of the log.
    pub behind: Option<Offset>,
}

impl RetentionVerdict {
    /// Returns `true` if the rule deletes the segment.
    #[must_use]
    pub fn drops(&self) -> bool {
        self.behind.is_none() && self.finding.lets_go()
    }
}

/// The retention decisions for one segment.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct SegmentFate {
    /// The segment's base offset.
    pub base_offset: Offset,
    /// The offset at which the log starts if this is its first segment. It is past the base offset
    /// if the segment has expired, and begins with the rest of a transaction.
    pub kept_from: Offset,
    /// Size of the segment's `.log` file.
    pub size_bytes: u32,
    /// The decision of each rule in order, up to the first that deletes the segment.
    pub verdicts: Vec<RetentionVerdict>,
}

impl SegmentFate {
    /// Returns the rule that deletes the segment, or `None` if it is retained.
    #[must_use]
    pub fn dropped_by(&self) -> Option<RetentionRule> {
        self.verdicts.iter().find(|verdict| verdict.drops()).map(|verdict| verdict.rule)
    }
}

/// A dry run of retention that explains why each segment would be deleted or retained.
///
/// [`Log::delete_old_segments`](crate::Log::delete_old_segments) uses the same code. A plan also
/// reads the timestamps of the segments that are retained.
///
/// # Examples
///
/// ```
/// # use alluvium_log::retention::{RetentionPlan, RetentionState};
/// # use alluvium_node::LogConfig;
/// # use alluvium_record_format::{Offset, Timestamp};
/// let state = RetentionState::new(Offset::new(0), Offset::new(0), Timestamp::new(0));
/// let plan = RetentionPlan::new(&[], &LogConfig::default(), state)?;
/// assert_eq!(plan.dropped().count(), 0);
/// # Ok::<(), alluvium_segment::SegmentError>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct RetentionPlan {
    /// All segments, oldest first.
    pub segments: Vec<SegmentFate>,
}

impl RetentionPlan {
    /// Evaluates retention on `segments`, which must be in offset order with the active one last.
    ///
    /// # Errors
    ///
    /// Returns an error if a segment's timestamps cannot be read.
    pub fn new(
        segments: &[Arc<Segment>],
        config: &LogConfig,
        state: RetentionState,
    ) -> Result<Self, SegmentError> {
        let mut fates: Vec<_> = segments
            .iter()
            .map(|segment| SegmentFate {
                base_offset: segment.base_offset(),
                kept_from: segment.base_offset(),
                size_bytes: segment.size_bytes(),
                verdicts: Vec::new(),
            })
            .collect();
        let (mut first, pauses) = (0, LastPauses::default());
        for &rule in RetentionRule::of(config) {
            let mut behind = None;
            let findings =
                RuleEvaluator::new(rule, config, state, segments[first..].iter(), &pauses)?;
            if let Some(start) = findings.new_start()
                && let Some(fate) = fates.iter_mut().rfind(|it| it.base_offset <= start)
            {
                fate.kept_from = fate.kept_from.max(start);
            }
            for (fate, finding) in fates[first..].iter_mut().zip(findings) {
                let verdict = RetentionVerdict { rule, finding: finding?, behind };
                fate.verdicts.push(verdict);
                if verdict.drops() {
                    first += 1;
                } else {
                    behind.get_or_insert(fate.base_offset);
                }
            }
        }
        Ok(Self { segments: fates })
    }

    /// Returns the segments that retention would delete.
    pub fn dropped(&self) -> impl Iterator<Item = &SegmentFate> {
        self.segments.iter().take_while(|fate| fate.dropped_by().is_some())
    }
}
