//! A producer's last five batches, used to detect retries.

use alluvium_record_format::{Offset, Sequence, Timestamp};

/// The metadata kept for one of a producer's recent batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchMetadata {
    /// The sequence number of the last record, or -1.
    pub last_sequence: Sequence,
    /// The offset of the last record.
    pub last_offset: Offset,
    /// Last minus first offset.
    pub offset_delta: i32,
    /// The largest timestamp of the batch, -1 for none.
    pub timestamp: Timestamp,
}

impl BatchMetadata {
    /// Returns the sequence number of the first record, wrapping below 0.
    #[must_use]
    pub const fn first_sequence(&self) -> Sequence {
        self.last_sequence.wrapping_sub(self.offset_delta)
    }

    /// Returns the offset of the first record.
    #[must_use]
    pub fn first_offset(&self) -> Offset {
        Offset::new(self.last_offset.get().saturating_sub(self.offset_delta.into()))
    }
}

/// At most five batches, oldest first; a sixth drops the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchWindow {
    batches: [BatchMetadata; Self::CAPACITY],
    len: usize,
}

impl BatchWindow {
    /// The maximum number of batches that an idempotent producer can have in flight.
    pub const CAPACITY: usize = 5;

    /// Adds the newest batch.
    pub fn push(&mut self, batch: BatchMetadata) {
        if self.len == Self::CAPACITY {
            self.batches.rotate_left(1);
            self.len = self.len.saturating_sub(1);
        }
        if let Some(slot) = self.batches.get_mut(self.len) {
            *slot = batch;
            self.len = self.len.saturating_add(1);
        }
    }

    /// Drops all batches.
    pub const fn clear(&mut self) {
        self.len = 0;
    }

    /// Returns the batches, oldest first.
    #[must_use]
    pub fn as_slice(&self) -> &[BatchMetadata] {
        self.batches.get(..self.len).unwrap_or_default()
    }

    /// Returns the newest batch.
    #[must_use]
    pub fn last(&self) -> Option<&BatchMetadata> {
        self.as_slice().last()
    }

    /// Returns whether the window is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl Extend<BatchMetadata> for BatchWindow {
    fn extend<I: IntoIterator<Item = BatchMetadata>>(&mut self, batches: I) {
        for batch in batches {
            self.push(batch);
        }
    }
}
