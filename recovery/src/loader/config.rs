//! The inputs of a load.

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::SegmentConfig;

use crate::evidence::{Evidence, Recorded, StoredOffsets};
use crate::{Copies, FileError, ProducerStateConfig, ScanConfig};

/// The inputs of a load. These and the directory's content fully determine the result.
///
/// What the directory has [`Recorded`] replaces the defaults of `clean_shutdown`, `recovery_point`,
/// `log_start_offset`, `tiered` and `copies`. To override a recorded value, call its
/// setter, or assign the field a value other than its default.
///
/// A caller that calls all five setters is the log's host, as `Log` is. It also supplies the
/// [`evidence`](Self::evidence), replays the journal, and maintains the checkpoints and markers.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::{Offset, Timestamp};
/// use alluvium_recovery::{LoadConfig, ScanConfig};
///
/// // Recover from offset 5,000 after a crash, with four threads.
/// let config = LoadConfig::new(Timestamp::new(1_700_000_000_000))
///     .recovery_point(Offset::new(5_000))
///     .scan(ScanConfig::new().threads(4));
/// assert!(!config.clean_shutdown);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::partial_pub_fields, reason = "only a setter names an option")]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LoadConfig {
    /// The segment settings, which also apply to rebuilt indexes.
    pub segment: SegmentConfig,
    /// The producer state settings.
    pub producers: ProducerStateConfig,
    /// The scan parallelism.
    pub scan: ScanConfig,
    /// Whether the log directory had a clean-shutdown marker. If so, only segments that fail a
    /// quick check are scanned.
    pub clean_shutdown: bool,
    /// The checkpointed recovery point. After an unclean shutdown, the segment that contains it and
    /// all later ones are scanned. Defaults to 0.
    pub recovery_point: Offset,
    /// The checkpointed log start offset. Defaults to 0.
    pub log_start_offset: Offset,
    /// The current time, used to expire producers.
    pub now: Timestamp,
    /// Whether older segments may be in remote storage (`remote.storage.enable`). If set, the log
    /// start offset is not raised to the first local segment. Defaults to `false`.
    pub tiered: bool,
    /// Whether to scan every segment and rewrite each wrong or missing index, including the
    /// transaction index. This causes no additional truncation. Defaults to `false`.
    pub rebuild_indexes: bool,
    /// Whether the log has replicas. Defaults to `None`, for [`Copies::assumed`].
    ///
    /// Unless the log is replicated, corruption in synced data stays in place, so that later
    /// records remain readable and no offset is reused. Torn writes are still truncated, and scans
    /// use one thread.
    pub copies: Option<Copies>,
    /// Whether a full disk postpones writing indexes and producer snapshots instead of failing the
    /// load. Defaults to `false`.
    pub defer_writes: bool,
    /// Whether a log with one segment and no producers is left without a producer snapshot until
    /// its next roll or close. Defaults to `false`, as in Kafka.
    pub defer_empty_snapshot: bool,
    /// The offset at which the log starts if it has no segment, as after an interrupted full
    /// truncation. Applies only if it exceeds the log start offset. Defaults to 0.
    pub start_if_empty: Offset,
    /// The offset from which the log has no deliberate gap, if that is known. An unsynced segment
    /// that ends there or later, but before the next segment, then ends the log. A replica
    /// ignores it. Defaults to `None`.
    pub gapless_from: Option<Offset>,
    /// Whether recovery ignores the [`ResumePoint`](crate::ResumePoint), and scans whole segments
    /// as Kafka does. Defaults to `false`. A caller other than a host also gets this by setting the
    /// recovery point to 0.
    #[cfg_attr(feature = "serde", serde(default))]
    pub full_scan: bool,
    /// One bit for each option whose setter was called.
    #[cfg_attr(feature = "serde", serde(default))]
    named: u8,
    /// The recovery point that proves a sync, if it can differ from the start of the scan.
    #[cfg_attr(feature = "serde", serde(skip))]
    synced_point: Option<Offset>,
}

const CLEAN: u8 = 1;
const POINT: u8 = 1 << 1;
const START: u8 = 1 << 2;
const TIERED: u8 = 1 << 3;
const EMPTY_START: u8 = 1 << 4;
const GAPLESS: u8 = 1 << 5;

impl LoadConfig {
    /// Creates a config that follows what the directory records. If it records nothing, the load
    /// assumes an unclean shutdown and scans the whole log.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self {
            segment: SegmentConfig::new(),
            producers: ProducerStateConfig::new(),
            scan: ScanConfig::new(),
            clean_shutdown: false,
            recovery_point: Offset::new(0),
            log_start_offset: Offset::new(0),
            now,
            tiered: false,
            rebuild_indexes: false,
            copies: None,
            defer_writes: false,
            defer_empty_snapshot: false,
            start_if_empty: Offset::new(0),
            gapless_from: None,
            full_scan: false,
            named: 0,
            synced_point: None,
        }
    }

    /// Sets the segment settings.
    #[must_use]
    pub const fn segment(self, segment: SegmentConfig) -> Self {
        Self { segment, ..self }
    }

    /// Sets the producer state settings.
    #[must_use]
    pub const fn producers(self, producers: ProducerStateConfig) -> Self {
        Self { producers, ..self }
    }

    /// Sets how log files are scanned.
    #[must_use]
    pub const fn scan(self, scan: ScanConfig) -> Self {
        Self { scan, ..self }
    }

    /// Sets whether the last shutdown was clean.
    #[must_use]
    pub const fn clean_shutdown(self, clean: bool) -> Self {
        Self { clean_shutdown: clean, ..self.naming(CLEAN) }
    }

    /// Sets whether older segments may be in remote storage.
    #[must_use]
    pub const fn tiered(self, tiered: bool) -> Self {
        Self { tiered, ..self.naming(TIERED) }
    }

    /// Sets whether the indexes of all segments are checked against the log and rebuilt.
    #[must_use]
    pub const fn rebuild_indexes(self, rebuild_indexes: bool) -> Self {
        Self { rebuild_indexes, ..self }
    }

    /// Declares whether the log has replicas. The load marks the directory of an only copy.
    #[must_use]
    pub const fn copies(self, copies: Copies) -> Self {
        Self { copies: Some(copies), ..self }
    }

    pub(super) fn keeps_corruption(&self) -> bool {
        self.copies != Some(Copies::Replicated)
    }

    /// Sets whether a full disk postpones writing indexes and producer snapshots.
    #[must_use]
    pub const fn defer_writes(self, defer_writes: bool) -> Self {
        Self { defer_writes, ..self }
    }

    /// Sets whether a log with one segment and no producers gets no producer snapshot.
    #[must_use]
    pub const fn defer_empty_snapshot(self, defer_empty_snapshot: bool) -> Self {
        Self { defer_empty_snapshot, ..self }
    }

    /// Sets the recovery point.
    #[must_use]
    pub const fn recovery_point(self, offset: Offset) -> Self {
        Self { recovery_point: offset, ..self.naming(POINT) }
    }

    /// Sets the offset at which a log without segments starts.
    #[must_use]
    pub const fn start_if_empty(self, offset: Offset) -> Self {
        Self { start_if_empty: offset, ..self.naming(EMPTY_START) }
    }

    /// Sets the offset from which the log has no deliberate gap.
    #[must_use]
    pub const fn gapless_from(self, offset: Option<Offset>) -> Self {
        Self { gapless_from: offset, ..self.naming(GAPLESS) }
    }

    /// Sets `start_if_empty` and `gapless_from` from the log's side files.
    #[must_use]
    pub fn evidence(self, evidence: &Evidence) -> Self {
        self.start_if_empty(evidence.recorded_start().unwrap_or_default())
            .gapless_from(evidence.gapless_from())
    }

    /// Sets the log start offset.
    #[must_use]
    pub const fn log_start_offset(self, offset: Offset) -> Self {
        Self { log_start_offset: offset, ..self.naming(START) }
    }

    /// Sets whether recovery ignores the resume point.
    #[must_use]
    pub const fn full_scan(self, full_scan: bool) -> Self {
        Self { full_scan, ..self }
    }

    /// Replaces each default with the recorded value.
    pub(super) fn over(self, recorded: &Recorded) -> Result<Self, FileError> {
        let (offsets, evidence) = (recorded.offsets, &recorded.evidence);
        let point = self.given(POINT, self.recovery_point);
        // Only a caller that declares an only copy vouches for its recovery point.
        let is_vouched = self.copies == Some(Copies::Sole);
        let vouched = if is_vouched { self.synced_point() } else { Offset::new(0) };
        let (copies, listed) =
            (recorded.copies.unwrap_or(Copies::Undeclared), offsets.recovery_point);
        let is_forced =
            recorded.has_host && StoredOffsets::forces_scan(&recorded.path, copies, listed);
        Ok(Self {
            // An explicit recovery point is a request to recover from there.
            clean_shutdown: self
                .given(CLEAN, self.clean_shutdown)
                .unwrap_or_else(|| offsets.clean && point.is_none()),
            recovery_point: point.unwrap_or(offsets.recovery_point),
            synced_point: Some(vouched.max(offsets.recovery_point)),
            log_start_offset: self
                .given(START, self.log_start_offset)
                .unwrap_or(offsets.log_start_offset),
            tiered: self.given(TIERED, self.tiered).unwrap_or(recorded.may_be_tiered),
            copies: Some(self.copies.map_or_else(|| Copies::assumed(&recorded.path, false), Ok)?),
            start_if_empty: self
                .given(EMPTY_START, self.start_if_empty)
                .or_else(|| evidence.recorded_start())
                .unwrap_or_default(),
            gapless_from: self
                .given(GAPLESS, self.gapless_from)
                .unwrap_or_else(|| evidence.gapless_from()),
            full_scan: self.full_scan || point.map_or(is_forced, |it| it.get() == 0),
            ..self
        })
    }

    /// Returns the recovery point as evidence of a sync. The maximum offset only skips the scan.
    pub(super) fn synced_point(&self) -> Offset {
        let point = self.synced_point.unwrap_or(self.recovery_point);
        if point == Offset::MAX { Offset::new(0) } else { point }
    }

    pub(super) const fn is_for_host(&self) -> bool {
        self.names(CLEAN | POINT | START | TIERED) && self.copies.is_some()
    }

    /// Returns `value` if the caller has set it.
    fn given<T: Default + PartialEq>(&self, option: u8, value: T) -> Option<T> {
        (self.names(option) || value != T::default()).then_some(value)
    }

    const fn names(&self, options: u8) -> bool {
        self.named & options == options
    }

    const fn naming(self, option: u8) -> Self {
        Self { named: self.named | option, ..self }
    }
}
