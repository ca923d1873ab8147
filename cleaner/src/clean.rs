//! Compaction of a single log, from building the offset map to the last segment swap.

use std::sync::Arc;

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::Segment;
use alluvium_segment::replace::Replacement;

use crate::build::{MapSummary, build};
use crate::error::CleanError;
use crate::group::{group, overlapping};
use crate::host::{CleanHost, Offline};
use crate::offset_map::OffsetMap;
use crate::options::{CleanOptions, CleanerConfig};
use crate::output::Output;
use crate::report::{CleanReport, CleanedGroup, Counts};
use crate::rewrite::{Rewrite, Scratch};
use crate::rules::Rules;
use crate::status::StatusBitmaps;
use crate::transactions::Transactions;

/// A reusable log compactor.
///
/// Owns the offset map and a few buffers that grow to the size of the largest batch. Reuse one
/// `Cleaner` across logs to avoid reallocating them. To compact the logs of a running broker, use
/// [`LogCleaner`](crate::LogCleaner).
///
/// Source: `Cleaner` in Kafka.
///
/// # Examples
///
/// Estimating the space that compaction would reclaim, without modifying the log:
///
/// ```
/// use std::sync::Arc;
///
/// use alluvium_cleaner::{CleanError, CleanOptions, Cleaner, CleanerConfig, Offline};
/// use alluvium_record_format::{Offset, Timestamp};
/// use alluvium_segment::Segment;
///
/// fn reclaimable_bytes(segments: &[Arc<Segment>], now: Timestamp) -> Result<u64, CleanError> {
///     let end = segments.last().map_or(Offset::new(0), |active| active.base_offset());
///     let options = CleanOptions::new(Offset::new(0), end, now).dry_run(true);
///     let mut cleaner = Cleaner::new(CleanerConfig::new().map_bytes(16 << 20));
///     let counts = cleaner.clean(segments, &options, &mut Offline)?.counts;
///     Ok(counts.bytes_read.saturating_sub(counts.bytes_written))
/// }
/// # assert_eq!(reclaimable_bytes(&[], Timestamp::new(0))?, 0);
/// # Ok::<(), CleanError>(())
/// ```
#[derive(Debug)]
pub struct Cleaner {
    map: OffsetMap,
    status: StatusBitmaps,
    scratch: Scratch,
    /// The codec thread's buffers, if it is enabled.
    codec_scratch: Option<Scratch>,
}

/// Compacts a log that no broker has open.
///
/// Calls [`Cleaner::clean`] with the default [`CleanerConfig`] and the [`Offline`] host. See the
/// [crate documentation](crate) for an example.
///
/// # Errors
///
/// See [`Cleaner::clean`].
#[doc(alias("compact", "doClean"))]
pub fn clean(segments: &[Arc<Segment>], options: &CleanOptions) -> Result<CleanReport, CleanError> {
    Cleaner::new(CleanerConfig::new()).clean(segments, options, &mut Offline)
}

impl Cleaner {
    /// Creates a cleaner with the given memory budget.
    ///
    /// An allocation failure is reported by [`clean`](Self::clean).
    #[must_use]
    pub fn new(config: CleanerConfig) -> Self {
        let status_bytes = config.map_bytes / 16;
        let map = OffsetMap::sharing(config.map_bytes, config.load_factor, status_bytes);
        Self {
            status: StatusBitmaps::new(status_bytes.max(MIN_STATUS_BYTES)),
            scratch: Scratch::of(&map),
            codec_scratch: config.codec_thread.then(|| Scratch::of(&map)),
            map,
        }
    }

    /// Compacts a log, removing each record that a later record in the dirty range supersedes.
    ///
    /// `segments` must be the whole log in offset order, including the active segment if there is
    /// one. The active segment is never modified, but it may contain an abort marker. The caller
    /// must not truncate the log during the call.
    ///
    /// Each group of segments is replaced atomically. After a crash or an error, a consumer that
    /// replays the log still ends up with the same value for every key. Offsets never change.
    ///
    /// The first pass reads the dirty range. The second rewrites the log up to the end of that
    /// range. Both verify CRCs.
    ///
    /// Source: `Cleaner.doClean` in Kafka; `docs/format/compaction.md`.
    ///
    /// # Memory use
    ///
    /// Regardless of a batch's decompressed size, a run needs at most:
    ///
    /// - the offset map, 16 MiB of buffers and three times the largest batch;
    /// - one bit per record of a batch (up to 256 MiB);
    /// - one zstd window if it exceeds 2 MiB, one snappy chunk, or the messages of one magic 0 or 1
    ///   wrapper;
    /// - the buffers of the [codec thread](CleanerConfig::codec_thread()), if it is enabled.
    ///
    /// # Errors
    ///
    /// - [`CleanError::Corrupt`] or [`CleanError::Rebuild`] if a batch is corrupt. Its segment and
    ///   all later segments are left unchanged.
    /// - [`CleanError::Segment`] if a segment cannot be read, written or replaced.
    /// - [`CleanError::MapTooSmall`] or [`CleanError::OutOfMemory`] if the offset map is unusable.
    /// - Any error returned by `host`, such as [`CleanError::Stopped`].
    pub fn clean(
        &mut self,
        segments: &[Arc<Segment>],
        options: &CleanOptions,
        host: &mut dyn CleanHost,
    ) -> Result<CleanReport, CleanError> {
        if self.map.allocation_failed() {
            return Err(CleanError::OutOfMemory);
        }
        if self.map.capacity() == 0 {
            return Err(CleanError::MapTooSmall);
        }
        let codec_reader = self.codec_scratch.as_mut().map(|scratch| &mut scratch.reader);
        let readers = (&mut self.scratch.reader, codec_reader);
        let memory = (&mut self.map, &mut self.status);
        let summary = build(memory, readers, segments, options, host)?;
        let mut report = self.report(options, summary);
        let Some(latest) = summary.latest else { return Ok(report) };
        let legacy_horizon = legacy_horizon(segments, options)?;
        let mut rewrite = Rewrite {
            rules: Rules { map: &self.map, status: &self.status, latest, options },
            scratch: &mut self.scratch,
            codec_scratch: self.codec_scratch.as_mut(),
            transactions: Transactions::default(),
            legacy_horizon,
            counts: Counts::default(),
        };
        let cleanable = overlapping(segments, Offset::new(0), report.next_dirty_offset);
        for group in group(cleanable, options)? {
            let cleaned = clean_group(&mut rewrite, segments, group, host)?;
            for segment in &cleaned.segments {
                report.counts.add(segment.counts);
            }
            report.groups.push(cleaned);
        }
        Ok(report)
    }

    /// Returns the maximum number of keys in the offset map.
    pub(crate) const fn map_capacity(&self) -> usize {
        self.map.capacity()
    }

    fn report(&self, options: &CleanOptions, summary: MapSummary) -> CleanReport {
        let after = |latest: Offset| Offset::new(latest.get().saturating_add(1));
        CleanReport {
            next_dirty_offset: summary.latest.map_or(options.first_dirty, after),
            is_map_full: summary.is_full(),
            key_count: self.map.len(),
            map_records: summary.records,
            map_bytes: summary.bytes,
            ..CleanReport::default()
        }
    }
}

/// Writes the retained records of a group to new segments and asks the host to swap them in.
fn clean_group(
    rewrite: &mut Rewrite<'_>,
    segments: &[Arc<Segment>],
    group: &[Arc<Segment>],
    host: &mut dyn CleanHost,
) -> Result<CleanedGroup, CleanError> {
    let ([first, ..], [.., last]) = (group, group) else {
        return Ok(CleanedGroup { segments: Vec::new() });
    };
    let options = rewrite.rules.options;
    let base = first.base_offset();
    let mut output = Output::begin(first.dir(), base, options.segment, options.dry_run)
        .map_err(CleanError::segment)?;
    let cleaned = rewrite.group(segments, group, &mut output, host)?;
    if !options.dry_run {
        let new = output.finish(last).map_err(CleanError::segment)?;
        let anchor = new.first().filter(|first| first.size_bytes() == 0 && new.len() > 1).cloned();
        let replacement = Replacement::new(first.dir(), new, group.to_vec());
        host.replace(replacement.map_err(CleanError::segment)?)?;
        if let Some(anchor) = anchor {
            let removal = Replacement::new(first.dir(), Vec::new(), vec![anchor]);
            host.replace(removal.map_err(CleanError::segment)?)?;
        }
    }
    Ok(CleanedGroup { segments: cleaned })
}

/// Returns the delete horizon for magic 0 and 1 tombstones, which do not store one.
///
/// The horizon is the modification time of the last clean segment minus `delete.retention.ms`.
fn legacy_horizon(
    segments: &[Arc<Segment>],
    options: &CleanOptions,
) -> Result<Timestamp, CleanError> {
    let clean = overlapping(segments, Offset::new(0), options.first_dirty);
    let Some(last) = clean.last() else { return Ok(Timestamp::new(0)) };
    let modified = last.modified().map_err(CleanError::segment)?;
    Ok(Timestamp::new(modified.get().saturating_sub(options.delete_retention_ms)))
}

/// Minimum size of the status bitmaps: enough for about ten thousand offsets.
const MIN_STATUS_BYTES: usize = 4 << 10;
