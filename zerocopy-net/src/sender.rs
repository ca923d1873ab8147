//! Sends responses to one socket.

mod cork;
mod refusals;
#[cfg(feature = "tokio")]
mod runtime;
mod step;
mod wrapped;

use std::fmt;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use self::cork::Cork;
use self::refusals::Refusals;
use crate::cold::Streams;
use crate::error::SendError;
use crate::file_slice::FileSlice;
use crate::metrics::{self, Counters};
use crate::path::{CopyReason, SendPath};
use crate::response::{OnCold, Policy, Response};
use crate::warning;

#[cfg(feature = "tokio")]
pub use self::runtime::TokioSocket;

/// The default number of bytes that a connection sends before yielding.
const TURN_BYTES: u64 = 1024 * 1024;

/// Sends responses to one socket, using `sendfile` where possible.
///
/// Create one sender per socket. The caller keeps the socket and may read from it concurrently. An
/// idle sender holds no buffer.
///
/// In-memory bytes are sent with a vectored `sendmsg`, with `MSG_MORE` if a slice follows. The
/// socket is corked during a response with several slices. Slices are copied through a buffer if
/// the stream is wrapped or the kernel rejects `sendfile` for their file. After three consecutive
/// files are rejected, the sender copies permanently.
///
/// In a response with at least three slices, the small ones are copied into a shared write.
///
/// Background threads load uncached slices while earlier bytes are sent. If consecutive responses
/// read an uncached file in order, they also load the data for the next ones.
///
/// `SIGPIPE` must be ignored for a closed peer to produce an error instead of a signal. Rust
/// programs ignore it by default.
///
/// # Examples
///
/// ```
/// use alluvium_zerocopy_net::{FileSlice, Response, SocketSender};
///
/// # let file = std::sync::Arc::new(tempfile::tempfile()?);
/// # file.set_len(4096)?;
/// let (socket, _peer) = std::os::unix::net::UnixStream::pair()?;
/// let mut response = Response::new().slice(FileSlice::new(file, 0, 4096));
/// SocketSender::new().send(&socket, &mut response)?;
/// assert_eq!(response.sent(), 4096);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "TransportLayer")]
pub struct SocketSender {
    path: SendPath,
    refusals: Refusals,
    cork: Cork,
    turn_bytes: u64,
    streams: Streams,
    counters: Counters,
}

/// The outcome of [`SocketSender::send_turn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// The response has been sent.
    Done,
    /// The turn's byte budget is spent. Serve other connections, then call again.
    Turn,
    /// The socket's send buffer is full. Wait until it is writable.
    Blocked,
}

impl SocketSender {
    /// Creates a sender that uses `sendfile` on Linux, and copies on other systems.
    #[must_use]
    pub fn new() -> Self {
        Self {
            path: if alluvium_platform::is_portable() {
                SendPath::Copy(CopyReason::Unsupported)
            } else {
                SendPath::ZeroCopy
            },
            refusals: Refusals::new(),
            cork: Cork::new(),
            turn_bytes: TURN_BYTES,
            streams: Streams::default(),
            counters: Counters::new(),
        }
    }

    /// Disables `sendfile` and copies all slices through a buffer.
    #[must_use]
    pub const fn copying(mut self) -> Self {
        self.path = SendPath::Copy(CopyReason::Asked);
        self
    }

    /// Disables loading past the slices of a response, for sequential readers of uncached files.
    #[must_use]
    pub const fn without_read_ahead(mut self) -> Self {
        self.streams.disable();
        self
    }

    /// Sets the number of bytes sent before yielding to other connections. Default 1 MiB, minimum
    /// 1.
    #[must_use]
    pub const fn turn_bytes(mut self, turn_bytes: u64) -> Self {
        self.turn_bytes = if turn_bytes == 0 { 1 } else { turn_bytes };
        self
    }

    /// Returns the socket's send path. A file that rejects `sendfile` is copied regardless.
    #[must_use]
    pub const fn path(&self) -> SendPath {
        self.path
    }

    /// Sends the whole response to a blocking socket.
    ///
    /// # Errors
    ///
    /// Returns `Truncated` or `File` if a file is too short or unreadable. Returns `Socket` if the
    /// socket fails, times out, or is non-blocking and full. After a timeout the send can be
    /// resumed. After any other error the caller must close the connection.
    pub fn send(&mut self, socket: impl AsFd, response: &mut Response) -> Result<(), SendError> {
        match self.turn(socket.as_fd(), response, Limits::NONE)? {
            Turn::Done => Ok(()),
            Turn::Used | Turn::Blocked | Turn::Cold => {
                Err(SendError::socket(response.sent(), io::ErrorKind::TimedOut.into()))
            }
        }
    }

    /// Sends up to one turn's bytes to a non-blocking socket, for a custom `epoll` or `poll` loop.
    ///
    /// # Errors
    ///
    /// See [`Self::send`]. A full socket returns [`Progress::Blocked`] instead of an error.
    pub fn send_turn(
        &mut self,
        socket: impl AsFd,
        response: &mut Response,
    ) -> Result<Progress, SendError> {
        let limits = Limits { budget: self.turn_bytes, on_cold: OnCold::Block };
        Ok(match self.turn(socket.as_fd(), response, limits)? {
            Turn::Done => Progress::Done,
            Turn::Used | Turn::Cold => Progress::Turn,
            Turn::Blocked => Progress::Blocked,
        })
    }

    /// Sends as much as the socket accepts within the limits.
    fn turn(
        &mut self,
        socket: BorrowedFd<'_>,
        response: &mut Response,
        limits: Limits,
    ) -> Result<Turn, SendError> {
        response.check()?;
        let before = response.sent();
        let turn_bytes = whole_turn(limits.budget, response.remaining());
        loop {
            if response.is_done() {
                self.cork.disable(socket);
                return Ok(Turn::Done);
            }
            let budget = turn_bytes.saturating_sub(response.sent() - before);
            if budget == 0 {
                return Ok(Turn::Used);
            }
            let step = self.step(socket, response, Limits { budget, ..limits });
            match step.inspect_err(|error| note_failure(response, error))? {
                Step::Moved => {}
                Step::Full => return Ok(Turn::Blocked),
                Step::Cold => return Ok(Turn::Cold),
            }
        }
    }

    /// Switches to the copying path and reports the fallback.
    fn lose_zero_copy(&mut self, reason: CopyReason) {
        if matches!(self.path, SendPath::ZeroCopy | SendPath::Copy(CopyReason::Unsupported)) {
            self.path = SendPath::Copy(reason);
            metrics::fell_back(reason);
            warning::zero_copy_lost(reason);
        }
    }

    /// Falls back to copying for this file, or for the socket after repeated rejections.
    fn note_refusal(&mut self, file: &Arc<File>, reason: CopyReason) {
        if self.refusals.note(file) {
            self.lose_zero_copy(reason);
        } else {
            metrics::fell_back(reason);
            warning::zero_copy_lost(reason);
        }
    }

    /// Calls [`Response::prepare`] with this sender's path.
    fn prepare(
        &mut self,
        response: &mut Response,
        on_cold: OnCold,
    ) -> Result<Option<u64>, SendError> {
        let copies = &|slice: &FileSlice| slice.is_copied() || self.refusals.is_last(slice.file());
        let is_zero_copy = self.path == SendPath::ZeroCopy;
        response.prepare(&mut self.streams, Policy { on_cold, is_zero_copy, copies })
    }
}

/// Returns the turn's budget, extended by up to an eighth if that completes the response.
///
/// This avoids an extra wakeup when a header precedes a slice that fills the budget.
const fn whole_turn(budget: u64, remaining: u64) -> u64 {
    if remaining <= budget.saturating_add(budget / 8) { remaining } else { budget }
}

/// The limits on one turn.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// The maximum number of bytes to send.
    budget: u64,
    on_cold: OnCold,
}

impl Limits {
    const NONE: Self = Self { budget: u64::MAX, on_cold: OnCold::Block };
}

/// Why a turn ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// Nothing is left to send.
    Done,
    /// The byte budget is spent.
    Used,
    /// The socket is full.
    Blocked,
    /// The next slice is not in the page cache.
    Cold,
}

/// The outcome of one send attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Some bytes were sent.
    Moved,
    /// The socket is full.
    Full,
    /// Nothing was sent because the next slice is not in the page cache.
    Cold,
}

/// Marks the response as failed so that it cannot be resumed.
fn note_failure(response: &mut Response, error: &SendError) {
    response.mark_broken();
    if matches!(error, SendError::Truncated { .. }) {
        metrics::truncated();
    }
}

impl Default for SocketSender {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for SocketSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("SocketSender");
        debug.field("path", &self.path).field("cork", &self.cork);
        debug.field("turn_bytes", &self.turn_bytes).finish_non_exhaustive()
    }
}
