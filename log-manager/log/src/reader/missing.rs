//! Stops a reader at lost offsets.

use alluvium_record_format::Offset;

use super::{BatchMeta, ReadError, RecordReader};
use crate::Isolation;

impl RecordReader {
    /// Fails if the fetch at `offset` has skipped lost offsets, or failed because of them.
    ///
    /// A chunk comes from one segment, so a lost file can only leave a gap before a chunk.
    pub(super) fn check_fetch(
        &mut self,
        offset: Offset,
        is_looked_up: bool,
        fetched: Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if self.options.skip_missing {
            return fetched;
        }
        if let Err(error) = fetched {
            let is_local = !matches!(error, ReadError::Source(_) | ReadError::Missing(_));
            let missing = is_local.then(|| self.source.missing_at(offset).ok().flatten()).flatten();
            return Err(missing.map_or(error, ReadError::Missing));
        }
        if let Some(loss) = self.chunk.loss.take().filter(|it| it.offsets.start < self.end) {
            return Err(ReadError::Missing(loss));
        }
        if self.chunk.follows_in_file {
            return Ok(());
        }
        let first = self.chunk.entry(0).ok().map(|entry| BatchMeta::of(&entry));
        // The lost records count as older than the batch that follows them.
        if first.zip(self.since).is_some_and(|(first, time)| first.is_before(time)) {
            return Ok(());
        }
        // A lookup by time can land directly after lost records that would have matched.
        let before = is_looked_up.then(|| Offset::new(offset.get().saturating_sub(1)));
        let skipped = first.is_none_or(|first| first.base_offset > offset).then_some(offset);
        for probe in before.into_iter().chain(skipped) {
            match self.source.missing_at(probe)? {
                Some(missing) if missing.offsets.start < self.end => {
                    return Err(ReadError::Missing(missing));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Fails if the batch just taken may belong to a transaction whose abort marker is lost.
    #[inline]
    pub(super) fn check_outcome(&mut self) -> Result<(), ReadError> {
        match &self.meta {
            Some(meta)
                if meta.is_transactional
                    && !(meta.is_control || self.options.skip_missing)
                    && self.options.isolation == Isolation::TxnCommitted =>
            {
                self.source.check_outcome(meta)
            }
            _ => Ok(()),
        }
    }
}
