//! The error type for sending.

use std::io;

/// An error from sending a response.
///
/// Part of the response may have been sent, so the caller must close the connection. The exception
/// is a timeout in [`SocketSender::send`](crate::SocketSender::send), which can be resumed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// A file ends before the end of its slice, or the slice's segment was truncated.
    #[error("the file was truncated: cannot send {missing} bytes from position {position}")]
    #[non_exhaustive]
    Truncated {
        /// The first position that could not be read.
        position: u64,
        /// The number of bytes missing from the slice.
        missing: u64,
    },
    /// A file could not be read.
    #[error("cannot read the file at byte {position}")]
    #[non_exhaustive]
    File {
        /// The first byte of the failed read.
        position: u64,
        /// The underlying error.
        source: io::Error,
    },
    /// The peer disconnected, or the socket failed or timed out.
    #[error("cannot send after byte {sent} of the response")]
    #[non_exhaustive]
    Socket {
        /// The number of response bytes already sent.
        sent: u64,
        /// The underlying error.
        source: io::Error,
    },
    /// An earlier attempt to send this response failed.
    #[error("an earlier send of this response failed; close the connection")]
    Broken,
}

impl SendError {
    pub(crate) const fn file(position: u64, source: io::Error) -> Self {
        Self::File { position, source }
    }

    pub(crate) const fn socket(sent: u64, source: io::Error) -> Self {
        Self::Socket { sent, source }
    }
}
