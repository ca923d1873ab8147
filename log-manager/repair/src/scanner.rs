//! A batch walk that continues past corruption.

use alluvium_record_format::{Corruption, Entry, Prefix};
use alluvium_segment::{BatchWalker, EntryHead, Resync, WalkStep};

use crate::log_file::position_of;
use crate::{LogFile, RepairError};

/// The result of [`Scanner::step`].
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_enums, reason = "a caller must handle every outcome")]
pub enum ScanStep {
    /// An entry that is complete according to its length field.
    Entry(EntryHead),
    /// Bytes that are not an entry.
    Corrupt {
        /// The first skipped byte.
        at: u64,
        /// The fault.
        corruption: Corruption,
        /// Where the scan continues.
        rest: Resync,
    },
    /// The file ends inside an entry.
    Tail {
        /// The first byte of the tail.
        at: u64,
        /// The length of the tail.
        left: u64,
        /// Whether the tail is all zeros.
        is_zero: bool,
    },
    /// The end of the file.
    End,
}

/// A [`BatchWalker`] that skips to the next valid batch after a corruption.
#[derive(Debug)]
pub struct Scanner(pub(super) BatchWalker);

impl Scanner {
    /// Starts a scan at byte `start`, which must be an entry boundary.
    #[must_use]
    pub fn new(file: &LogFile, start: u64) -> Self {
        let mut walker = file.walker(u64::MAX);
        walker.seek(position_of(start));
        Self(walker)
    }

    /// Returns the byte position after the last step.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.0.position().get().into()
    }

    /// Advances past the next entry or corrupt range.
    #[inline]
    pub fn step(&mut self) -> Result<ScanStep, RepairError> {
        let corruption = match self.0.step()? {
            WalkStep::Entry(head) => return Ok(ScanStep::Entry(head)),
            WalkStep::End => return Ok(ScanStep::End),
            WalkStep::Corrupt(corruption) => corruption,
        };
        let (start, at) = (self.0.position(), self.position());
        let left = u64::from(self.0.end().get()) - at;
        let prefix = Prefix::parse(self.0.bytes(start, Prefix::LEN)?, start);
        let is_torn = left <= Prefix::LEN as u64 || prefix.is_ok_and(|it| it.size_bytes() > left);
        // A corrupt length looks like a torn tail, but valid batches follow it.
        let rest = self.0.resync(start, None)?;
        if is_torn && !matches!(rest, Resync::Entry(_)) {
            return Ok(ScanStep::Tail { at, left, is_zero: rest == Resync::Zeros });
        }
        Ok(ScanStep::Corrupt { at, corruption, rest })
    }

    /// Returns the next entry's header, silently skipping corruption.
    pub fn next_head(&mut self) -> Result<Option<EntryHead>, RepairError> {
        loop {
            match self.step()? {
                ScanStep::Entry(head) => return Ok(Some(head)),
                ScanStep::End => return Ok(None),
                _ => {}
            }
        }
    }

    /// Buffers and parses an entry. See [`BatchWalker::entry`].
    #[inline]
    pub fn entry(
        &mut self,
        head: &EntryHead,
    ) -> Result<Result<Entry<'_>, Corruption>, RepairError> {
        Ok(self.0.entry(head)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_file::MAX_LOG_BYTES;

    #[test]
    fn scan_stops_at_the_maximum_segment_size() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 40).unwrap();
        let log = LogFile::open(file.path()).unwrap();
        let mut walk = Scanner::new(&log, MAX_LOG_BYTES - 100);
        let zeros = walk.step().unwrap();
        assert!(matches!(zeros, ScanStep::Corrupt { rest: Resync::Zeros, .. }), "{zeros:?}");
        assert!(matches!(walk.step().unwrap(), ScanStep::End));
        assert_eq!(walk.position(), MAX_LOG_BYTES);
    }

    #[test]
    fn scan_ends_if_the_file_shrinks() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        let log = LogFile::open(file.path()).unwrap();
        let mut walk = Scanner::new(&log, 0);
        file.as_file().set_len(0).unwrap();
        let gone = walk.step().unwrap();
        assert!(matches!(gone, ScanStep::Corrupt { at: 0, rest: Resync::Zeros, .. }), "{gone:?}");
        assert!(matches!(walk.step().unwrap(), ScanStep::End));
    }

    #[test]
    fn resync_ends_if_the_file_shrinks() {
        for len in [0, 1, 60, 61, 64 << 10, (192 << 10) + 5] {
            for fill in [0, 7] {
                let file = tempfile::NamedTempFile::new().unwrap();
                std::fs::write(file.path(), vec![fill; 256 << 10]).unwrap();
                let mut walker = LogFile::open(file.path()).unwrap().walker(u64::MAX);
                file.as_file().set_len(len).unwrap();
                let expected = if fill == 0 || len == 0 { Resync::Zeros } else { Resync::Noise };
                assert_eq!(walker.resync(position_of(0), None).unwrap(), expected, "{len} {fill}");
            }
        }
    }
}
