//! The batch metadata that a scan yields.

use alluvium_record_format::{
    BatchHeader, CorruptKind, Corruption, LeaderEpoch, Offset, Position, Timestamp,
};
use alluvium_sparse_index::BatchInfo;

use crate::{BatchContent, ProducerBatch};

/// The metadata of one complete entry in a log file.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FoundBatch {
    /// The position in the segment.
    pub position: Position,
    /// Its size in bytes, header included.
    pub size_bytes: u32,
    /// The format-specific fields.
    pub entry: FoundEntry,
}

/// The format-specific fields of a [`FoundBatch`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum FoundEntry {
    /// A v2 record batch.
    #[non_exhaustive]
    Batch {
        /// Its header.
        header: BatchHeader,
        /// The kind of content, or the corruption that made it unreadable.
        content: Result<BatchContent, Corruption>,
    },
    /// A v0 or v1 message, or a compressed wrapper of such messages.
    #[non_exhaustive]
    Legacy {
        /// Its offset, or that of the last message in it.
        offset: Offset,
        /// Its timestamp, or the largest in it.
        timestamp: Option<Timestamp>,
    },
}

impl FoundBatch {
    /// Returns the position after the entry.
    #[must_use]
    pub const fn end(&self) -> Position {
        Position::new(self.position.get().saturating_add(self.size_bytes))
    }

    /// Returns the base offset. For a legacy wrapper, this is the offset of its last message.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        match &self.entry {
            FoundEntry::Batch { header, .. } => header.base_offset(),
            FoundEntry::Legacy { offset, .. } => *offset,
        }
    }

    /// Returns the last offset.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        match &self.entry {
            FoundEntry::Batch { header, .. } => header.last_offset(),
            FoundEntry::Legacy { offset, .. } => *offset,
        }
    }

    /// Returns the offset after the last one, saturating at `Offset::MAX`.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        Offset::new(self.last_offset().get().saturating_add(1))
    }

    /// Returns the corruption if the batch ends below `segment_base` or at `Offset::MAX`.
    pub(crate) fn misplaced(&self, segment_base: Offset) -> Option<Corruption> {
        let last = self.last_offset();
        let is_misplaced = last < segment_base || last == Offset::MAX;
        is_misplaced.then(|| CorruptKind::out_of_range(last.get()).at(self.position))
    }

    /// Returns the corruption if the batch repeats offsets below `next_offset`.
    pub(crate) fn out_of_order(&self, next_offset: Offset) -> Option<Corruption> {
        let last = self.last_offset();
        // A segment's first batch may start below the base offset, after a follower's truncation.
        let lowest = if self.position.get() == 0 { last } else { last.min(self.base_offset()) };
        (lowest < next_offset).then(|| CorruptKind::out_of_range(last.get()).at(self.position))
    }

    /// Returns the offset that would follow this batch if it started at `base_offset`.
    pub(crate) fn next_offset_from(&self, base_offset: Offset) -> Offset {
        let delta = match &self.entry {
            FoundEntry::Batch { header, .. } => header.last_offset_delta(),
            FoundEntry::Legacy { .. } => 0,
        };
        Offset::new(base_offset.get().saturating_add(delta.into()).saturating_add(1))
    }

    /// Returns the partition leader epoch, if set.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        match &self.entry {
            FoundEntry::Batch { header, .. } => header.leader_epoch(),
            FoundEntry::Legacy { .. } => None,
        }
    }

    /// Returns the fields that the index builder needs.
    #[must_use]
    pub fn index_info(&self) -> BatchInfo {
        let timestamp = match &self.entry {
            FoundEntry::Batch { header, .. } => header.max_timestamp(),
            FoundEntry::Legacy { timestamp, .. } => *timestamp,
        };
        BatchInfo::new(self.last_offset(), self.position, self.size_bytes, timestamp)
    }

    /// Returns the fields that producer state needs, or `None` without a producer ID.
    ///
    /// # Errors
    ///
    /// Fails if the batch is corrupt, or is a control batch other than a transaction marker.
    pub fn producer(&self) -> Result<Option<ProducerBatch>, Corruption> {
        match &self.entry {
            FoundEntry::Batch { header, content } if header.producer_id().is_some() => {
                Ok(ProducerBatch::from_header(header, (*content)?))
            }
            _ => Ok(None),
        }
    }
}
