//! The content of a response and its send progress.

mod prepare;
mod unread;

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Bytes;

pub(crate) use self::prepare::Policy;
pub(crate) use self::unread::OnCold;
use self::unread::Unread;
use crate::buffers::Staged;
use crate::error::SendError;
use crate::file_slice::FileSlice;
use crate::metrics::Counters;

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
#[derive(Default)]
#[doc(alias = "MultiRecordsSend")]
pub struct Response {
    parts: VecDeque<Part>,
    remaining: u64,
    sent: u64,
    broken: bool,
    /// The number of slices, including those already sent.
    slices: u32,
    /// The value of `sent` at which to look for further cold slices.
    next_plan_at: u64,
}

impl std::fmt::Debug for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Response")
            .field("sent", &self.sent)
            .field("remaining", &self.remaining)
            .finish_non_exhaustive()
    }
}

/// A non-empty part of a response.
#[derive(Debug)]
enum Part {
    /// In-memory bytes and the number already sent.
    Bytes(Bytes, usize),
    /// File data read into a buffer, with the in-memory bytes between the slices.
    Staged(Staged),
    /// File data that has not been read.
    File(Unread),
}

/// The maximum number of buffers in one vectored write.
pub(crate) const MAX_PIECES: usize = 64;

impl Response {
    /// Creates an empty response.
    #[must_use]
    pub const fn new() -> Self {
        let parts = VecDeque::new();
        Self { parts, remaining: 0, sent: 0, broken: false, slices: 0, next_plan_at: 0 }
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
            self.slices = self.slices.saturating_add(1);
            self.next_plan_at = 0;
            self.parts.push_back(Part::File(Unread::new(slice)));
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
            Some(Part::File(unread)) => Some(&unread.slice),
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

    /// Consumes `count` sent bytes, and counts them by the way they were sent.
    pub(crate) fn advance(&mut self, count: u64, counters: &Counters) {
        debug_assert!(count <= self.remaining, "more was sent than the response has");
        let mut rest = count;
        while let Some(front) = self.parts.front_mut().filter(|_| rest > 0) {
            rest -= front.advance(rest, counters);
            if front.len() == 0 {
                self.parts.pop_front();
            }
        }
        self.remaining = self.remaining.saturating_sub(count);
        self.sent = self.sent.saturating_add(count);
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
    fn advance(&mut self, count: u64, counters: &Counters) -> u64 {
        let taken = count.min(self.len());
        let memory = usize::try_from(taken).unwrap_or(usize::MAX);
        match self {
            Self::Bytes(_, sent) => {
                *sent = sent.saturating_add(memory);
                counters.inline.increment(taken);
            }
            Self::Staged(staged) => staged.advance(memory, counters),
            Self::File(unread) => {
                unread.slice.advance(taken);
                counters.zero_copy.increment(taken);
            }
        }
        taken
    }

    fn len(&self) -> u64 {
        match self {
            Self::File(unread) => unread.slice.len(),
            _ => self.bytes().map_or(0, |bytes| len_u64(bytes.len())),
        }
    }
}

pub(crate) fn len_u64(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}
