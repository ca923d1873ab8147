//! Copies a log's remote segments into a backup.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::Isolation;
use alluvium_log_manager::hosting::CleaningView;
use alluvium_platform::sync::sync_all;
use alluvium_record_format::{
    EndTxnMarker, Entries, Entry, Offset, Position, ProducerEpoch, ProducerId, TxnOutcome,
};
use alluvium_segment::{FileKind, SegmentFileName, ownership};
use alluvium_tiered::{Bucket, Span, TieredError, TieredLog};

use crate::disk::partition::marker_batch_at;
use crate::values::error::{Error, Result};

const READ_BYTES: u32 = 4 << 20;

struct Download<'a> {
    log: &'a TieredLog,
    bucket: &'a Bucket,
    /// The offset after the last batch written.
    written: Offset,
    /// The epoch and the last batch of each transaction that is open there.
    open: BTreeMap<ProducerId, (ProducerEpoch, Offset)>,
}

/// Writes the segments that precede those of `view` into `dir`. Returns their sizes.
pub(super) fn download(
    (log, bucket): (&TieredLog, &Bucket),
    view: &CleaningView,
    dir: &Path,
) -> Result<Vec<u32>> {
    let (first, mut offset, mut sizes) = (&view.segments[0], view.log_start_offset, Vec::new());
    let mut download = Download { log, bucket, written: offset, open: BTreeMap::new() };
    while offset < first.base_offset() {
        let Some(span) = log.lineage()?.spans_from(offset).first().cloned() else {
            let gap = TieredError::Gap { partition: log.log().name().into(), offset };
            offset = log.skip_accepted(offset, gap)?;
            continue;
        };
        let name = SegmentFileName::new(span.segment.key.start_offset, FileKind::Log);
        let path = dir.join(name.to_string());
        let failed = Error::io("download a segment to", &path);
        let (mut file, mut size) = (ownership::create_new(&path).map_err(&failed)?, 0);
        while offset < span.end {
            offset = download.read(&span, offset, |bytes| {
                size += bytes.len();
                file.write_all(bytes).map_err(&failed)
            })?;
        }
        sync_all(&file).map_err(&failed)?;
        sizes.push(u32::try_from(size).unwrap_or(u32::MAX));
    }
    alluvium_recovery::sync_directory(first.dir().io(), dir)?;
    Ok(sizes)
}

impl Download<'_> {
    /// Passes the next batches of `span` to `write`, and returns the offset to continue at.
    fn read(
        &mut self,
        span: &Span,
        offset: Offset,
        mut write: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<Offset> {
        let next = match self.bucket.read(&span.segment, offset, READ_BYTES) {
            Ok(batches) => {
                self.follow(&batches.bytes);
                write(&batches.bytes)?;
                batches.next_offset
            }
            Err(error) => self.log.skip_accepted(offset, error)?,
        };
        let gap = self.written.max(span.segment.key.start_offset)..next;
        if !gap.is_empty() && self.log.log().hosting().is_gap_accepted(gap.clone()) {
            write(&self.end_transactions(span, gap)?)?;
        }
        Ok(next)
    }

    fn follow(&mut self, batches: &[u8]) {
        for entry in Entries::new(batches, Position::new(0)).map_while(Result::ok) {
            self.written = Offset::new(entry.last_offset().get().saturating_add(1));
            let Entry::Batch(batch) = entry else { continue };
            let (header, attributes) = (batch.header(), batch.header().attributes());
            match header.producer_id().filter(|_| attributes.is_transactional()) {
                Some(id) if attributes.is_control() => self.open.remove(&id),
                Some(id) => self.open.insert(id, (header.producer_epoch(), header.base_offset())),
                None => None,
            };
        }
    }

    /// Returns markers in `gap` that give the open transactions the outcome that readers see.
    ///
    /// Readers of the bucket learn it from the uploaded indexes. The copy has only markers, and
    /// without these it would take the outcome of each producer's next transaction.
    fn end_transactions(&mut self, span: &Span, gap: Range<Offset>) -> Result<Vec<u8>> {
        let mut markers = Vec::new();
        for offset in (gap.start.get()..gap.end.get()).map(Offset::new) {
            let Some((id, (epoch, batch))) = self.open.pop_first() else { break };
            let aborted = self.log.fetch(batch, 1, Isolation::TxnCommitted)?.aborted;
            let is_aborted =
                aborted.iter().any(|it| it.producer_id == id && it.first_offset <= batch);
            let outcome = if is_aborted { TxnOutcome::Abort } else { TxnOutcome::Commit };
            let (marker, time) = (EndTxnMarker::new(outcome, 0), span.segment.max_timestamp);
            markers.extend(marker_batch_at((offset, time), id, epoch, marker)?);
        }
        self.written = gap.end;
        Ok(markers)
    }
}
