//! The content of a response and its send progress.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use crate::buffers::Staged;
#[cfg(feature = "tokio")]
use crate::cold::Window;
use crate::error::SendError;
use crate::file_slice::FileSlice;

/// A sequence of in-memory bytes and file slices, together with its send progress.
///
/// If a send times out or its future is dropped, sending the same response again resumes at the
/// next unsent byte. A truncated file fails the response permanently; see [`SendError::Truncated`].
///
/// # Examples
///
/// ```
/// use alluvium_zerocopy_net::{FileSlice, Response};
///
/// # let file = std::sync::Arc::new(tempfile::tempfile()?);
/// # file.set_len(4096)?;
/// let records = FileSlice::new(file, 0, 4096);
/// let response = Response::new().bytes(4096_u32.to_be_bytes()).slice(records);
/// assert_eq!(response.remaining(), 4100);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default)]
#[doc(alias = "MultiRecordsSend")]
pub struct Response {
    parts: VecDeque<Part>,
    remaining: u64,
    sent: u64,
    broken: bool,
    /// The position in the next file up to which pages are known to be cached.
    resident_until: u64,
}

/// A non-empty part of a response.
#[derive(Debug)]
pub(crate) enum Part {
    /// In-memory bytes and the number already sent.
    Bytes(Bytes, usize),
    /// File data read into a buffer for the copying path.
    Staged(Staged),
    /// File data that has not been read.
    File(FileSlice),
}

/// The maximum number of buffers in one vectored write.
pub(crate) const MAX_PIECES: usize = 64;

impl Response {
    /// Creates an empty response.
    #[must_use]
    pub const fn new() -> Self {
        let parts = VecDeque::new();
        Self { parts, remaining: 0, sent: 0, broken: false, resident_until: 0 }
    }

    /// Appends in-memory bytes and returns the response.
    #[must_use]
    pub fn bytes(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.push_bytes(bytes);
        self
    }

    /// Appends a file slice and returns the response.
    #[must_use]
    pub fn slice(mut self, slice: impl Into<FileSlice>) -> Self {
        self.push_slice(slice);
        self
    }

    /// Appends in-memory bytes.
    pub fn push_bytes(&mut self, bytes: impl Into<Vec<u8>>) {
        self.push_shared(bytes.into());
    }

    /// Appends shared bytes without copying them, and returns the response.
    #[must_use]
    pub fn shared(mut self, bytes: impl Into<Bytes>) -> Self {
        self.push_shared(bytes);
        self
    }

    /// Appends shared bytes without copying them.
    pub fn push_shared(&mut self, bytes: impl Into<Bytes>) {
        let bytes = bytes.into();
        if !bytes.is_empty() {
            self.remaining = self.remaining.saturating_add(len_u64(bytes.len()));
            self.parts.push_back(Part::Bytes(bytes, 0));
        }
    }

    /// Appends a file slice.
    pub fn push_slice(&mut self, slice: impl Into<FileSlice>) {
        let slice = slice.into();
        if !slice.is_empty() {
            self.remaining = self.remaining.saturating_add(slice.len());
            self.parts.push_back(Part::File(slice));
        }
    }

    /// Returns the number of unsent bytes.
    #[must_use]
    pub const fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Returns the number of bytes sent.
    #[must_use]
    pub const fn sent(&self) -> u64 {
        self.sent
    }

    /// Returns whether the whole response has been sent.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.remaining == 0
    }

    /// Fails if an earlier send failed.
    pub(crate) const fn check(&self) -> Result<(), SendError> {
        if self.broken { Err(SendError::Broken) } else { Ok(()) }
    }

    pub(crate) const fn mark_broken(&mut self) {
        self.broken = true;
    }

    /// Returns the first part if it is a file slice.
    pub(crate) fn front_file(&self) -> Option<&FileSlice> {
        match self.parts.front() {
            Some(Part::File(slice)) => Some(slice),
            _ => None,
        }
    }

    /// Returns the next file slice, unless buffered file data precedes it.
    pub(crate) fn next_file(&self) -> Option<&FileSlice> {
        match &self.parts[self.next_file_index()?] {
            Part::File(slice) => Some(slice),
            _ => None,
        }
    }

    /// Returns the number of remaining parts.
    pub(crate) fn piece_count(&self) -> usize {
        self.parts.len()
    }

    /// Fills `pieces` with the leading in-memory parts. Returns their count and total length.
    pub(crate) fn front_bytes<'a>(&'a self, pieces: &mut [IoSlice<'a>]) -> (usize, u64) {
        let mut count = 0;
        let mut len = 0;
        for (piece, part) in pieces.iter_mut().zip(&self.parts) {
            let Some(bytes) = part.bytes() else { break };
            *piece = IoSlice::new(bytes);
            count += 1;
            len += len_u64(bytes.len());
        }
        (count, len)
    }

    /// Reads the start of the next slice into a buffer, unless file data is already buffered.
    ///
    /// The buffer is sent in one vectored write with the parts before it.
    pub(crate) fn stage(&mut self) -> Result<(), SendError> {
        let Some(index) = self.next_file_index() else { return Ok(()) };
        let Part::File(slice) = &mut self.parts[index] else { return Ok(()) };
        let position = slice.position();
        let read = Staged::fill(|buffer| {
            let len =
                usize::try_from(slice.len()).map_or(buffer.len(), |len| len.min(buffer.len()));
            read_at(slice, &mut buffer[..len])
        });
        let Some(staged) = read.map_err(|source| SendError::file(position, source))? else {
            return Err(SendError::Truncated { position, missing: slice.len() });
        };
        slice.check()?;
        slice.advance(len_u64(staged.bytes().len()));
        if slice.is_empty() {
            self.parts[index] = Part::Staged(staged);
            self.resident_until = 0;
        } else {
            self.parts.insert(index, Part::Staged(staged));
        }
        Ok(())
    }

    /// Returns the index of the next slice, if it is within the first [`MAX_PIECES`] parts.
    fn next_file_index(&self) -> Option<usize> {
        let mut ahead = self.parts.iter().take(MAX_PIECES).enumerate();
        let (index, part) = ahead.find(|(_, part)| !matches!(part, Part::Bytes(..)))?;
        matches!(part, Part::File(_)).then_some(index)
    }

    /// Returns the first window of the next slice, unless it is known to be cached.
    #[cfg(feature = "tokio")]
    pub(crate) fn unchecked_window(&self) -> Option<Window> {
        let Part::File(slice) = &self.parts[self.next_file_index()?] else { return None };
        (slice.position() >= self.resident_until).then(|| Window::at_start_of(slice))
    }

    /// Records that the next slice is cached up to file position `until`.
    #[cfg(feature = "tokio")]
    pub(crate) const fn note_resident(&mut self, until: u64) {
        self.resident_until = until;
    }

    /// Returns how many leading bytes of the first slice are known to be cached.
    pub(crate) fn front_resident_bytes(&self) -> u64 {
        let start = self.front_file().map_or(0, FileSlice::position);
        self.resident_until.saturating_sub(start)
    }

    /// Consumes `count` sent bytes. Returns how many of them were copied file data.
    pub(crate) fn advance(&mut self, count: u64) -> u64 {
        debug_assert!(count <= self.remaining, "more was sent than the response has");
        let mut rest = count;
        let mut copied = 0;
        while rest > 0 {
            let Some(front) = self.parts.front_mut() else { break };
            let taken = front.advance(rest);
            if matches!(front, Part::Staged(_)) {
                copied += taken;
            }
            if front.is_empty() && matches!(self.parts.pop_front(), Some(Part::File(_))) {
                self.resident_until = 0;
            }
            rest -= taken;
        }
        self.remaining = self.remaining.saturating_sub(count);
        self.sent = self.sent.saturating_add(count);
        copied
    }
}

impl Part {
    /// Returns the unsent bytes, or `None` for a file slice.
    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes, sent) => Some(&bytes[*sent..]),
            Self::Staged(staged) => Some(staged.bytes()),
            Self::File(_) => None,
        }
    }

    /// Consumes up to `count` bytes and returns the number consumed.
    fn advance(&mut self, count: u64) -> u64 {
        let taken = count.min(self.len());
        let memory = usize::try_from(taken).unwrap_or(usize::MAX);
        match self {
            Self::Bytes(_, sent) => *sent = sent.saturating_add(memory),
            Self::Staged(staged) => staged.advance(memory),
            Self::File(slice) => slice.advance(taken),
        }
        taken
    }

    fn len(&self) -> u64 {
        match self {
            Self::File(slice) => slice.len(),
            _ => self.bytes().map_or(0, |bytes| len_u64(bytes.len())),
        }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Reads once from the start of a slice, retrying if interrupted.
fn read_at(slice: &FileSlice, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match slice.file().read_at(buffer, slice.position()) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

pub(crate) fn len_u64(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}
