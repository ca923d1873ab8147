//! Asynchronous sending on tokio.

use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;

use tokio::io::{AsyncWrite, Interest};
use tokio::net::{TcpStream, UnixStream};
use tokio::task;

use super::{Limits, SocketSender, Turn, note_failure};
use crate::error::SendError;
use crate::path::CopyReason;
use crate::response::{MAX_PIECES, OnCold, Response};

/// A tokio socket: [`TcpStream`] or [`UnixStream`].
///
/// For a split stream, pass `as_ref()` of the write half.
pub trait TokioSocket: AsFd + Sync {
    /// Waits until the socket is writable.
    fn writable(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Runs a write operation, clearing the readiness flag if it returns `WouldBlock`.
    ///
    /// # Errors
    ///
    /// Returns the error from `call`, or `WouldBlock` without calling it if the socket is not
    /// ready.
    fn try_write_io<T>(&self, call: impl FnOnce() -> io::Result<T>) -> io::Result<T>;
}

macro_rules! tokio_socket {
    ($($socket:ty),+) => {$(
        impl TokioSocket for $socket {
            fn writable(&self) -> impl Future<Output = io::Result<()>> + Send {
                <$socket>::writable(self)
            }

            fn try_write_io<T>(&self, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
                self.try_io(Interest::WRITABLE, call)
            }
        }
    )+};
}

tokio_socket!(TcpStream, UnixStream);

impl SocketSender {
    /// Sends the whole response to a tokio socket, yielding after every [`Self::turn_bytes`].
    ///
    /// Uncached pages are loaded on another thread. This method is cancel safe: sending the same
    /// response again resumes at the next unsent byte.
    ///
    /// # Errors
    ///
    /// See [`Self::send`].
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_zerocopy_net::{FileSlice, Response, SocketSender};
    ///
    /// # let file = std::sync::Arc::new(tempfile::tempfile()?);
    /// # file.set_len(4096)?;
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// let (socket, _peer) = tokio::net::UnixStream::pair()?;
    /// let mut response = Response::new().slice(FileSlice::new(file, 0, 4096));
    /// SocketSender::new().send_async(&socket, &mut response).await?;
    /// assert!(response.is_done());
    /// # Ok::<(), Box<dyn std::error::Error>>(()) })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub async fn send_async<S: TokioSocket>(
        &mut self,
        socket: &S,
        response: &mut Response,
    ) -> Result<(), SendError> {
        response.check()?;
        loop {
            let ready = socket.writable().await;
            ready.map_err(|error| SendError::socket(response.sent(), error))?;
            let limits = Limits { budget: self.turn_bytes, on_cold: OnCold::Wait };
            let tried = socket.try_write_io(|| match self.turn(socket.as_fd(), response, limits) {
                Ok(Turn::Blocked) => Err(io::ErrorKind::WouldBlock.into()),
                turn => Ok(turn),
            });
            match tried {
                Ok(Ok(Turn::Done)) => return Ok(()),
                Ok(Ok(Turn::Cold)) => response.loaded().await,
                Ok(Ok(Turn::Used | Turn::Blocked)) => task::yield_now().await,
                Ok(Err(error)) => return Err(error),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(SendError::socket(response.sent(), error)),
            }
        }
    }

    /// Copies the whole response to an async writer, such as a `tokio-rustls` stream, and flushes.
    ///
    /// This method is cancel safe, like [`Self::send_async`].
    ///
    /// # Errors
    ///
    /// See [`Self::send`]. Any write error fails the response permanently.
    pub async fn send_wrapped_async<W: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut W,
        response: &mut Response,
    ) -> Result<(), SendError> {
        self.lose_zero_copy(CopyReason::Wrapped);
        response.check()?;
        let mut turn_start = response.sent();
        while !response.is_done() {
            let written = self.write_wrapped_async(stream, response).await;
            written.inspect_err(|error| note_failure(response, error))?;
            if response.sent() - turn_start >= self.turn_bytes {
                turn_start = response.sent();
                task::yield_now().await;
            }
        }
        let flushed = poll_fn(|context| Pin::new(&mut *stream).poll_flush(context)).await;
        flushed.map_err(|error| SendError::socket(response.sent(), error))
    }

    async fn write_wrapped_async<W: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut W,
        response: &mut Response,
    ) -> Result<(), SendError> {
        while self.prepare(response, OnCold::Wait)?.is_none() {
            response.loaded().await;
        }
        let written = poll_fn(|context| {
            let mut pieces = [IoSlice::new(&[]); MAX_PIECES];
            let (count, _len) = response.front_bytes(&mut pieces);
            Pin::new(&mut *stream).poll_write_vectored(context, &pieces[..count])
        });
        match written.await {
            Ok(taken) => self.note_written(response, taken),
            Err(error) => Err(SendError::socket(response.sent(), error)),
        }
    }
}
