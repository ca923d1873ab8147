//! Options for a compaction run.

use std::collections::HashMap;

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
    pub(crate) delete_retention_ms: i64,
    pub(crate) segment_bytes: u32,
    pub(crate) max_record_bytes: usize,
    pub(crate) segment: SegmentConfig,
    pub(crate) high_watermark: Option<Offset>,
    pub(crate) producers: ActiveProducers,
    pub(crate) aborted: Option<Vec<AbortedTxn>>,
    pub(crate) dry_run: bool,
    /// Whether the topic, if one is given, is compacted.
    pub(crate) compacts: bool,
    /// Whether an open log chose the segments and the range, which then ends at or below the last
    /// stable offset.
    pub(crate) is_for_open_log: bool,
}

impl CleanOptions {
    /// Creates options for the dirty range `first_dirty..first_uncleanable`.
    ///
    /// `now` determines which tombstones and transaction markers have expired. The other settings
    /// start at Kafka's defaults, with no active producers.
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
            delete_retention_ms: 86_400_000,
            segment_bytes: 1 << 30,
            max_record_bytes: 2_147_483_639,
            segment: SegmentConfig::new(),
            high_watermark: None,
            producers: ActiveProducers::default(),
            aborted: None,
            dry_run: false,
            compacts: true,
            is_for_open_log: false,
        }
    }

    /// Sets [`delete_retention_ms`](Self::delete_retention_ms),
    /// [`segment_bytes`](Self::segment_bytes), [`max_record_bytes`](Self::max_record_bytes) and
    /// [`segment`](Self::segment) from a topic's configuration. A run refuses a topic that is not
    /// compacted.
    #[must_use]
    pub fn topic(mut self, config: &LogConfig) -> Self {
        self.compacts = config.cleanup_policy().compacts();
        let record_bytes = config.max_decompressed_message_bytes();
        self.delete_retention_ms(i64::try_from(config.delete_retention_ms()).unwrap_or(i64::MAX))
            .segment_bytes(config.segment_bytes())
            .max_record_bytes(usize::try_from(record_bytes).unwrap_or(usize::MAX))
            .segment(config.segment())
    }

    /// Sets how long tombstones and transaction markers are retained (`delete.retention.ms`).
    /// Defaults to one day.
    ///
    /// The period starts with the first run that retains the tombstone, or that finds no data left
    /// in the marker's transaction.
    #[must_use]
    pub const fn delete_retention_ms(mut self, ms: i64) -> Self {
        self.delete_retention_ms = ms;
        self
    }

    /// Sets the maximum combined size of merged segments (`segment.bytes`). Defaults to 1 GiB.
    ///
    /// The maximum index size in [`segment`](Self::segment) also limits merging.
    #[must_use]
    pub const fn segment_bytes(mut self, bytes: u32) -> Self {
        self.segment_bytes = bytes;
        self
    }

    /// Sets the maximum size of a record in a compressed batch (`max.decompressed.message.bytes`).
    #[must_use]
    pub const fn max_record_bytes(mut self, bytes: usize) -> Self {
        self.max_record_bytes = bytes;
        self
    }

    /// Sets the index settings of the output segments (`index.interval.bytes` and
    /// `segment.index.bytes`). Output segments are never preallocated.
    #[must_use]
    pub const fn segment(mut self, config: SegmentConfig) -> Self {
        self.segment = config.preallocate_bytes(None);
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

    /// Sets the aborted transactions. By default they are read from the transaction indexes.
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
