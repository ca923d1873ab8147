//! Lets a connection respond while the read of its next request is suspended.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::Mutex;

use crate::net::Stream;

/// A stream that a read borrows only while it is polled. Do not poll it while holding the lock.
pub(super) struct SharedStream<'a>(pub(super) Mutex<&'a mut Stream>);

impl AsyncRead for &SharedStream<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut **self.0.try_lock().map_err(io::Error::other)?).poll_read(context, buffer)
    }
}
