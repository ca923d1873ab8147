//! Finds out whether compaction would change a segment, without writing anything.

use std::ops::ControlFlow;

use alluvium_record_format::{Batch, Offset};
use alluvium_segment::{Segment, SegmentError};
use alluvium_sparse_index::AbortedTxn;

use crate::output::{PushError, Sink};
use crate::{CleanError, CleanHost};

/// Compares the output of one segment with its input, and ends the scan at the first difference.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    read_bytes: u64,
    same_bytes: u64,
    last_offset: Option<Offset>,
    aborted: Vec<AbortedTxn>,
}

impl Comparison {
    /// Returns whether the output was all of `segment`, with the same transaction index.
    pub(crate) fn matches(&self, segment: &Segment) -> bool {
        self.same_bytes == u64::from(segment.size_bytes())
            && self.last_offset.is_none_or(|it| it.relative_to(segment.base_offset()).is_some())
            && segment.aborted().is_ok_and(|it| it == self.aborted)
    }
}

impl Sink for Comparison {
    fn push(&mut self, _converted: &[u8]) -> Result<(), PushError> {
        Ok(())
    }

    fn push_for(&mut self, input: &Batch<'_>, cleaned: &[u8]) -> Result<(), PushError> {
        if std::ptr::eq(input.bytes(), cleaned) || input.bytes() == cleaned {
            self.same_bytes += cleaned.len() as u64;
            self.last_offset = Some(input.header().last_offset());
        }
        Ok(())
    }

    fn aborted(&mut self, txn: AbortedTxn) -> Result<(), SegmentError> {
        self.aborted.push(txn);
        Ok(())
    }

    fn end_entry(
        &mut self,
        read: u64,
        _host: &mut dyn CleanHost,
    ) -> Result<ControlFlow<()>, CleanError> {
        self.read_bytes += read;
        let is_same = self.read_bytes == self.same_bytes;
        Ok(if is_same { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    }
}
