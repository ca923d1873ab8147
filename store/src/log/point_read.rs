//! Reads one record with one `pread`, without the setup of an iterator.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;

use alluvium_key_index::BatchReader;
use alluvium_log_manager::{Isolation, Offset};
use alluvium_segment::SegmentSlice;

use super::OpenLog;
use crate::values::stored_record::StoredRecord;
use crate::values::units::to_offset;

thread_local! {
    static READER: Cell<Option<Box<BatchReader>>> = const { Cell::new(None) };
}

/// Calls `read` with this thread's buffers.
pub(crate) fn with_reader<T>(read: impl FnOnce(&mut BatchReader) -> T) -> T {
    let mut reader = READER.try_with(Cell::take).ok().flatten().unwrap_or_default();
    let result = read(&mut reader);
    // Fails only while the thread is exiting.
    let _ = READER.try_with(|cache| cache.set(Some(reader)));
    result
}

impl OpenLog {
    /// Returns the record at `offset` if it is local, intact and known to be committed.
    pub(crate) fn point_read(&self, offset: u64) -> Option<StoredRecord> {
        let (epoch, wanted) = (self.history.epoch(), to_offset(offset));
        if epoch % 2 == 1 || offset >= self.readable_end_offset() {
            return None;
        }
        if self.raw.hosting().known_loss(wanted..to_offset(offset + 1)).is_some() {
            return None;
        }
        let fetch = |it: Isolation| self.raw.read(wanted, 1, it.skip_missing(), true).ok();
        let slice = self.raw.serving().unverified_batch(wanted).ok()??;
        let found = with_reader(|reader| {
            reader.visit(&**slice.file(), slice.position(), slice.len(), |header, record| {
                if record.offset() != wanted {
                    return ControlFlow::Continue(());
                }
                ControlFlow::Break((*header, StoredRecord::copy_of(record)))
            })
        });
        let (header, record) = found.ok()??;
        if offset < self.end_at_open && !precedes_next_batch(&slice, header.last_offset()) {
            return None;
        }
        let batch = header.attributes();
        // Like a reader, this trusts only the aborts that this process has indexed.
        let is_committed = !batch.is_transactional()
            || (offset >= self.end_at_open && fetch(Isolation::TxnCommitted)?.aborted?.is_empty());
        (is_committed && !batch.is_control() && self.history.epoch() == epoch).then_some(record)
    }
}

/// Returns whether the batch after `slice` confirms its `last` offset, which no CRC covers.
fn precedes_next_batch(slice: &SegmentSlice, last: Offset) -> bool {
    let (mut next, end) = ([0; 8], u64::from(slice.position().get()) + u64::from(slice.len()));
    slice.file().read_exact_at(&mut next, end).is_ok() && i64::from_be_bytes(next) > last.get()
}
