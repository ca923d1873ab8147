//! Per-connection drop-behind for sequential consumers.

use std::collections::HashMap;

use alluvium_record_format::Uuid;
use alluvium_segment::SegmentSlice;
use alluvium_zerocopy_net::{FileSlice, ReadAhead, SocketSender};
use parking_lot::Mutex;

use crate::settings::ReadAheadMode;

/// Maximum number of logs tracked per connection. Exceeding it resets the state.
const MAX_LOGS: usize = 1000;

/// Read-ahead state for each log that a connection fetches.
#[derive(Debug)]
pub(crate) struct Readers {
    mode: ReadAheadMode,
    by_log: Mutex<HashMap<(Uuid, i32), ReadAhead>>,
}

impl Readers {
    pub(crate) fn new(mode: ReadAheadMode) -> Self {
        Self { mode, by_log: Mutex::default() }
    }

    /// Creates the connection's sender, which prefetches unless [`Self::note`] does.
    pub(crate) fn sender(&self) -> SocketSender {
        match self.mode {
            ReadAheadMode::Ahead => SocketSender::new(),
            _ => SocketSender::new().without_read_ahead(),
        }
    }

    /// Records that a slice of this partition is about to be sent.
    pub(crate) fn note(&self, topic: Uuid, partition: i32, slice: &SegmentSlice) {
        if self.mode != ReadAheadMode::DropBehind || slice.is_empty() {
            return;
        }
        let mut by_log = self.by_log.lock();
        if by_log.len() >= MAX_LOGS && !by_log.contains_key(&(topic, partition)) {
            by_log.clear();
        }
        let reader =
            by_log.entry((topic, partition)).or_insert_with(|| ReadAhead::new().dropping_behind());
        reader.note(&FileSlice::from(slice));
    }
}
