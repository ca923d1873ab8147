#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod buffers;
mod cold;
mod error;
mod file_slice;
#[cfg(feature = "tls")]
pub mod kernel_tls;
mod metrics;
mod path;
mod read_ahead;
mod response;
mod sender;
mod warning;

// The lower crates, and their types that appear in this API.
#[doc(no_inline)]
pub use alluvium_segment::{self as segment, SegmentSlice};

pub use error::SendError;
pub use file_slice::FileSlice;
pub use metrics::{
    BYTES_COALESCED, BYTES_COPIED, BYTES_INLINE, BYTES_ZERO_COPY, COLD_READS, FALLBACKS, TRUNCATED,
    describe_metrics,
};
pub use path::{CopyReason, SendPath};
pub use read_ahead::ReadAhead;
pub use response::Response;
#[cfg(feature = "tokio")]
pub use sender::TokioSocket;
pub use sender::{Progress, SocketSender};

/// Locks a mutex of this crate. None guards an invariant that a panic can break.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
