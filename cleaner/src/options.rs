//! Options for a compaction run.

use std::collections::HashMap;
use std::num::NonZeroU64;

use alluvium_log_manager::LogConfig;
use alluvium_record_format::{Offset, ProducerEpoch, ProducerId, Timestamp};
use alluvium_recovery::ProducerEntry;
use alluvium_segment::SegmentConfig;
use alluvium_sparse_index::AbortedTxn;

/// The memory and thread budget of one [`Cleaner`](crate::Cleaner).
///
/// # Examples
///
/// ```
/// use alluvium_cleaner::{Cleaner, CleanerConfig};
///
/// // Holds about 630,000 distinct keys per run.
/// let cleaner = Cleaner::new(CleanerConfig::new().map_bytes(16 << 20));
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct CleanerConfig {
    /// Maximum size of the offset map (`log.cleaner.dedupe.buffer.size`). Defaults to 128 MiB.
    pub map_bytes: usize,
    /// Usable fraction of the map's slots (`log.cleaner.io.buffer.load.factor`). Defaults to 0.9.
    pub load_factor: f64,
    /// Whether a second thread shares the work on compressed batches. Defaults to `false`.
    pub codec_thread: bool,
}

impl CleanerConfig {
    /// Returns Kafka's defaults.
    #[must_use]
    pub const fn new() -> Self {
        Self { map_bytes: 128 << 20, load_factor: 0.9, codec_thread: false }
    }

    /// Sets the maximum size of the offset map in bytes.
    #[must_use]
    pub const fn map_bytes(self, bytes: usize) -> Self {
        Self { map_bytes: bytes, ..self }
    }

    /// Sets the usable fraction of the map's slots.
    #[must_use]
    pub const fn load_factor(self, factor: f64) -> Self {
        Self { load_factor: factor, ..self }
    }

    /// Sets whether a second thread shares the decompression and recompression of batches.
    ///
    /// The output is identical, and uncompressed logs are unaffected. The thread needs its own
    /// codec state and up to 32 MiB of buffers.
    #[must_use]
    pub const fn codec_thread(self, enabled: bool) -> Self {
        Self { codec_thread: enabled, ..self }
    }
}

impl Default for CleanerConfig {
    fn default() -> Self {
        Self::new()
    }
}

/// The offset range, topic settings and log state for one compaction run.
///
/// # Examples
///
/// ```
/// use alluvium_cleaner::CleanOptions;
/// use alluvium_record_format::{Offset, Timestamp};
///
/// let (checkpoint, active_base) = (Offset::new(1_000), Offset::new(5_000));
/// let options = CleanOptions::new(checkpoint, active_base, Timestamp::new(1_700_000_000_000))
///     .high_watermark(Offset::new(5_200))
///     .delete_retention_ms(3_600_000)
///     .dry_run(true);
/// ```
#[derive(Clone, Debug)]
pub struct CleanOptions {
    pub(crate) first_dirty: Offset,
    pub(crate) first_uncleanable: Offset,
    pub(crate) now: Timestamp,
    /// The time that a delete horizon must have reached. It is not after `now`.
    pub(crate) expiry_time: Timestamp,
    pub(crate) delete_retention_ms: i64,
    pub(crate) segment_bytes: u32,
    pub(crate) max_record_bytes: usize,
    pub(crate) segment: SegmentConfig,
    pub(crate) high_watermark: Option<Offset>,
    pub(crate) producers: ActiveProducers,
    pub(crate) aborted: Option<Vec<AbortedTxn>>,
    /// The entries of the transaction indexes that end at or after this offset are trusted.
    pub(crate) indexed_from: Offset,
    pub(crate) dry_run: bool,
    pub(crate) min_lag_ms: u64,
    /// Whether the topic is compacted, if the caller has said so.
    pub(crate) compacts: Option<bool>,
    /// One bit for each topic setting that the caller has set.
    pub(crate) named: u8,
    /// Whether an open log chose the segments and the range, which then ends at or below the last
    /// stable offset.
    pub(crate) is_for_open_log: bool,
    /// If set, only segments that arrived in the same period of this length are merged.
    pub(crate) merge_period_ms: Option<NonZeroU64>,
}

const RETENTION: u8 = 1;
const SEGMENT_BYTES: u8 = 1 << 1;
const RECORD_BYTES: u8 = 1 << 2;
const INDEXES: u8 = 1 << 3;
const MIN_LAG: u8 = 1 << 4;
const TOPIC: u8 = RETENTION | SEGMENT_BYTES | RECORD_BYTES | INDEXES | MIN_LAG;

impl CleanOptions {
    /// Creates options for the dirty range `first_dirty..first_uncleanable`.
    ///
    /// `now` determines which tombstones and transaction markers have expired. The other settings
    /// come from the topic config and the high watermark that the directory records. A log that
    /// never had a host, such as a `Log` or a broker, gets Kafka's defaults. No producer is active.
    ///
    /// A run stops earlier, at the segment that has a writer, the high watermark or an open
    /// transaction. That segment and all later ones are left unchanged.
    ///
    /// `first_dirty` is 0, or the [`next_dirty_offset`](crate::CleanReport::next_dirty_offset) of
    /// the previous run. Records below it supersede no others.
    #[must_use]
    pub fn new(first_dirty: Offset, first_uncleanable: Offset, now: Timestamp) -> Self {
        Self {
            first_dirty,
            first_uncleanable,
            now,
            expiry_time: now,
            delete_retention_ms: 86_400_000,
            segment_bytes: 1 << 30,
            max_record_bytes: 2_147_483_639,
            segment: SegmentConfig::new(),
            high_watermark: None,
            producers: ActiveProducers::default(),
            aborted: None,
            indexed_from: Offset::MAX,
            dry_run: false,
            min_lag_ms: 0,
            compacts: None,
            named: 0,
            is_for_open_log: false,
            merge_period_ms: None,
        }
    }

    /// Sets the cleanup policy, `delete.retention.ms`, `min.compaction.lag.ms`, and the size and
    /// index settings from a topic config. A run refuses a config that is not compacted.
    ///
    /// For the other keys that `config` does not name, the directory's values take precedence.
    #[must_use]
    pub fn topic(self, config: &LogConfig) -> Self {
        let keys = [
            ("delete.retention.ms", RETENTION),
            ("segment.bytes", SEGMENT_BYTES),
            ("internal.segment.bytes", SEGMENT_BYTES),
            ("max.decompressed.message.bytes", RECORD_BYTES),
            ("index.interval.bytes", INDEXES),
            ("segment.index.bytes", INDEXES),
            ("min.compaction.lag.ms", MIN_LAG),
        ];
        let named = keys.iter().filter(|it| config.names(it.0)).fold(0, |all, it| all | it.1);
        Self { named, ..Self { compacts: None, named: 0, ..self }.over(config) }
    }

    /// Takes each topic setting that the caller has not set from `config`.
    pub(crate) fn over(mut self, config: &LogConfig) -> Self {
        let named = std::mem::replace(&mut self.named, TOPIC);
        self.compacts.get_or_insert_with(|| config.cleanup_policy().compacts());
        if named & RETENTION == 0 {
            self.delete_retention_ms = config.delete_retention_ms().try_into().unwrap_or(i64::MAX);
        }
        if named & SEGMENT_BYTES == 0 {
            self.segment_bytes = config.roll_bytes();
        }
        if named & RECORD_BYTES == 0 {
            let bytes = config.max_decompressed_message_bytes();
            self.max_record_bytes = bytes.try_into().unwrap_or(usize::MAX);
        }
        if named & MIN_LAG == 0 {
            self.min_lag_ms = config.min_compaction_lag_ms();
        }
        if named & INDEXES == 0 { self.segment(config.segment()) } else { self }
    }

    /// Returns whether the caller has set every topic setting.
    pub(crate) const fn has_topic(&self) -> bool {
        self.named == TOPIC && self.compacts.is_some()
    }

    /// Sets whether the log may be compacted, regardless of the directory's `cleanup.policy`.
    #[must_use]
    pub const fn compacted(mut self, yes: bool) -> Self {
        self.compacts = Some(yes);
        self
    }

    /// Sets how long tombstones and transaction markers are retained (`delete.retention.ms`).
    /// Defaults to one day.
    ///
    /// The period starts with the first run that retains the tombstone, or that finds no data left
    /// in the marker's transaction.
    #[must_use]
    pub const fn delete_retention_ms(mut self, ms: i64) -> Self {
        self.delete_retention_ms = ms;
        self.named |= RETENTION;
        self
    }

    /// Sets the maximum combined size of merged segments (`segment.bytes`). Defaults to 1 GiB.
    ///
    /// The maximum index size in [`segment`](Self::segment) also limits merging.
    #[must_use]
    pub const fn segment_bytes(mut self, bytes: u32) -> Self {
        self.segment_bytes = bytes;
        self.named |= SEGMENT_BYTES;
        self
    }

    /// Sets the maximum size of a record in a compressed batch (`max.decompressed.message.bytes`).
    #[must_use]
    pub const fn max_record_bytes(mut self, bytes: usize) -> Self {
        self.max_record_bytes = bytes;
        self.named |= RECORD_BYTES;
        self
    }

    /// Sets the index settings of the output segments (`index.interval.bytes` and
    /// `segment.index.bytes`). Output segments are never preallocated.
    #[must_use]
    pub const fn segment(mut self, config: SegmentConfig) -> Self {
        self.segment = config.preallocate_bytes(None);
        self.named |= INDEXES;
        self
    }

    /// Sets the high watermark.
    ///
    /// The batch that ends just below it is retained even if it becomes empty, so that consumers
    /// can still reach the end of the log.
    #[must_use]
    pub const fn high_watermark(mut self, offset: Offset) -> Self {
        self.high_watermark = Some(offset);
        self
    }

    /// Sets the active producers. The last batch of each is retained even if it becomes empty.
    #[must_use]
    pub fn active_producers(mut self, producers: ActiveProducers) -> Self {
        self.producers = producers;
        self
    }

    /// Sets the aborted transactions. By default the transaction indexes and markers give them.
    #[must_use]
    pub fn aborted(mut self, aborted: Vec<AbortedTxn>) -> Self {
        self.aborted = Some(aborted);
        self
    }

    /// Enables a dry run, which produces the report without writing any files.
    #[must_use]
    pub const fn dry_run(mut self, yes: bool) -> Self {
        self.dry_run = yes;
        self
    }
}

/// The last batch written by each active producer.
///
/// Compaction retains these batches so that producer state can be rebuilt from the log. Use
/// [`insert`](Self::insert), or collect an iterator of [`ProducerEntry`] references.
///
/// Source: `LastRecord` in Kafka.
///
/// # Examples
///
/// ```
/// use alluvium_cleaner::ActiveProducers;
/// use alluvium_record_format::{Offset, ProducerEpoch, ProducerId};
///
/// let mut producers = ActiveProducers::default();
/// producers.insert(ProducerId::new(7), ProducerEpoch::new(0), Some(Offset::new(41)));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "LastRecord")]
pub struct ActiveProducers(HashMap<ProducerId, Last>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Last {
    /// A data batch that ends at this offset.
    Data(Offset),
    /// A transaction marker in an epoch that has no data batches.
    Marker(ProducerEpoch),
}

impl ActiveProducers {
    /// Adds a producer whose last data batch ends at `last_data_offset`.
    ///
    /// Pass `None` if the producer has written only transaction markers in `epoch`.
    pub fn insert(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        last_data_offset: Option<Offset>,
    ) {
        self.0.insert(id, last_data_offset.map_or(Last::Marker(epoch), Last::Data));
    }

    /// Returns `true` if the described batch is the last batch of an active producer.
    pub(crate) fn is_last(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
        last_offset: Offset,
        is_control: bool,
    ) -> bool {
        match self.0.get(&id) {
            Some(Last::Data(offset)) => *offset == last_offset,
            Some(Last::Marker(of)) => is_control && *of == epoch,
            None => false,
        }
    }
}

impl<'a> FromIterator<&'a ProducerEntry> for ActiveProducers {
    fn from_iter<I: IntoIterator<Item = &'a ProducerEntry>>(entries: I) -> Self {
        let mut producers = Self::default();
        for entry in entries {
            let last = entry.last_batch().map(|batch| batch.last_offset);
            producers.insert(entry.producer_id, entry.producer_epoch, last);
        }
        producers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_internal_segment_size_limits_merged_segments() {
        let config = LogConfig::from_properties([("internal.segment.bytes", "1024")]).unwrap();
        let options = CleanOptions::new(0.into(), 0.into(), Timestamp::new(0)).topic(&config);
        assert_eq!(options.segment_bytes, 1024);
    }
}
