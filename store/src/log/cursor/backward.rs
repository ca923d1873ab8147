//! Reads a cursor's range from its end, in windows that are each read forward.

use std::collections::VecDeque;

use super::Cursor;
use crate::values::error::{ErrorKind, Result, truncated};
use crate::values::stored_record::StoredRecord;

const FIRST_WIDTH: u64 = 16;
/// The window doubles while it holds less than this, and drops its oldest records above the limit.
const TARGET_BYTES: usize = 1 << 20;
const MAX_BYTES: usize = 32 << 20;

/// The records between the cursor's end and the last one returned from the back.
#[derive(Debug, Default)]
pub(crate) struct Backward {
    window: VecDeque<Result<StoredRecord>>,
    /// The number of offsets in the last window, or 0 before the first.
    width: u64,
    /// The end of the range and its epoch, before the first window.
    original: Option<(u64, u64)>,
    /// Whether the range ends at the end of a directory.
    is_open_ended: bool,
}

impl Backward {
    /// Returns the oldest record, once the cursor has reached the window.
    pub(crate) fn next(&mut self, cursor: &mut Cursor) -> Option<Result<StoredRecord>> {
        let item = self.window.pop_front();
        self.checked(cursor, item)
    }

    pub(crate) fn next_back(&mut self, cursor: &mut Cursor) -> Option<Result<StoredRecord>> {
        let item = match cursor.last.take().map_or_else(|| self.fill(cursor), Err) {
            Ok(()) => self.window.pop_back(),
            Err(error) => Some(Err(error)),
        };
        self.checked(cursor, item)
    }

    /// Replaces the item after a truncation of the range, and finishes the cursor after an error.
    fn checked(
        &self,
        cursor: &mut Cursor,
        item: Option<Result<StoredRecord>>,
    ) -> Option<Result<StoredRecord>> {
        let lowest = self
            .original
            .and_then(|(end, epoch)| cursor.truncated_since(epoch).filter(|it| *it < end));
        let error =
            lowest.map(truncated).or_else(|| cursor.is_overtaken().then(|| cursor.overtaken()));
        let item = error.map(Err).or(item).filter(|_| !cursor.is_finished)?;
        if let Err(error) = &item {
            cursor.is_finished = !(cursor.skips_corrupt && error.unreadable_offsets().is_some());
        }
        Some(item)
    }

    /// Moves the cursor's end down until the window has an item or the range is exhausted.
    fn fill(&mut self, cursor: &mut Cursor) -> Result<()> {
        while self.window.is_empty() && !cursor.is_finished {
            cursor.settled_epoch()?;
            let end = match (cursor.source.raw(), self.original) {
                // The end of a directory's range has not been compared with its log.
                (None, None) => cursor.source.end_offset()?.min(cursor.end.unwrap_or(u64::MAX)),
                _ => cursor.end.unwrap_or(0),
            };
            self.is_open_ended |= cursor.end.is_none();
            self.original.get_or_insert((end, cursor.epoch));
            (cursor.end, cursor.records) = (Some(end), None);
            let start = cursor.source.start_offset()?;
            if end <= start.max(cursor.next.unwrap_or(0)) {
                self.check_uncompacted(cursor)?;
                if cursor.next.is_none() && end > 0 {
                    cursor.source.check_local()?;
                }
                // This reports that the range begins below the start offset.
                self.window.extend(cursor.next.and_then(|_| cursor.next()));
                cursor.is_finished = false;
                break;
            }
            self.width = self.width.max(FIRST_WIDTH);
            let from = end.saturating_sub(self.width).max(start).max(cursor.next.unwrap_or(0));
            match self.read_window(cursor, from, end) {
                Ok(from) => cursor.end = Some(from),
                Err(error) => {
                    self.window.clear();
                    let is_trimmed = cursor.source.start_offset().is_ok_and(|it| it > from);
                    if error.kind() != ErrorKind::OutOfRange || !is_trimmed {
                        return Err(error);
                    }
                }
            }
        }
        Ok(())
    }

    /// Fails if a record past the range may have superseded one in it. The reader of a directory
    /// has no hold.
    fn check_uncompacted(&self, cursor: &Cursor) -> Result<()> {
        let end = self.original.map_or(0, |it| it.0);
        if self.is_open_ended && cursor.source.compacted_below()? > end {
            Err(cursor.overtaken())
        } else {
            Ok(())
        }
    }

    /// Reads `from..end`, and returns the offset from which the window holds it.
    fn read_window(&mut self, outer: &Cursor, mut from: u64, end: u64) -> Result<u64> {
        let open = |from| {
            let cursor = match &outer.log {
                Some(log) => Cursor::of(log, Some(from), Some(end)),
                None => Cursor::new(outer.source.clone(), Some(from), Some(end)),
            };
            Cursor { skips_corrupt: true, ..cursor }
        };
        let (mut cursor, mut bytes) = (open(from), 0);
        loop {
            match cursor.next() {
                Some(Err(error)) if error.unreadable_offsets().is_none() => return Err(error),
                Some(item) => {
                    // The previous window has reported the rest of a corrupt batch.
                    let item = item.map_err(|error| match error.unreadable_offsets() {
                        Some(lost) if lost.end > end => error.at_offsets(lost.start..end),
                        _ => error,
                    });
                    bytes += size_of_item(&item);
                    self.window.push_back(item);
                }
                // A directory's reader stops at each record of an open transaction.
                None => match cursor.position().filter(|it| it + 1 < end) {
                    Some(open_record) if outer.source.raw().is_none() => {
                        cursor = open(open_record + 1);
                    }
                    _ => break,
                },
            }
            while bytes > MAX_BYTES
                && self.window.len() > 1
                && let Some(oldest) = self.window.pop_front()
            {
                bytes -= size_of_item(&oldest);
                from = oldest.map_or(from, |it| it.offset + 1);
            }
        }
        self.width = (end - from).saturating_mul(if bytes < TARGET_BYTES { 2 } else { 1 });
        Ok(from)
    }
}

fn size_of_item(item: &Result<StoredRecord>) -> usize {
    item.as_ref().map_or(size_of_val(item), StoredRecord::memory_bytes)
}
