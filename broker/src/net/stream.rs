//! A plaintext or TLS byte stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use alluvium_zerocopy_net::{SendError, SocketSender};
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

use super::Reply;

/// A client connection.
#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Tls(Box<tokio_rustls::server::TlsStream<TcpStream>>),
    #[cfg(feature = "tls")]
    KernelTls(Box<alluvium_zerocopy_net::kernel_tls::KernelTlsStream>),
}

impl Stream {
    /// Returns the underlying socket.
    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.get_ref().0,
            #[cfg(feature = "tls")]
            Self::KernelTls(stream) => stream.socket(),
        }
    }

    /// Sends the rest of a response. Slices use `sendfile`, or a buffer with userspace TLS.
    ///
    /// This method is cancel safe.
    pub(crate) async fn send(
        &mut self,
        sender: &mut SocketSender,
        reply: &mut Reply,
    ) -> Result<(), SendError> {
        match self {
            Self::Plain(socket) => sender.send_async(&*socket, &mut reply.0).await,
            #[cfg(feature = "tls")]
            Self::Tls(stream) => sender.send_wrapped_async(&mut **stream, &mut reply.0).await,
            #[cfg(feature = "tls")]
            Self::KernelTls(stream) => sender.send_async(&**stream, &mut reply.0).await,
        }
    }

    /// Shuts down the write half. A TLS stream first sends `close_notify`.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.shutdown().await,
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.shutdown().await,
            #[cfg(feature = "tls")]
            Self::KernelTls(stream) => stream.shutdown().await,
        }
    }

    /// Waits until the client has closed the connection and no unread bytes remain.
    pub(crate) async fn closed(&self) {
        let has_data = match self {
            #[cfg(feature = "tls")]
            Self::KernelTls(stream) => stream.has_data().await,
            _ => self.socket().peek(&mut [0]).await.map(|len| len > 0),
        };
        if has_data.unwrap_or(false) {
            std::future::pending::<()>().await;
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(context, out),
            #[cfg(feature = "tls")]
            Self::Tls(stream) => Pin::new(stream).poll_read(context, out),
            #[cfg(feature = "tls")]
            Self::KernelTls(stream) => Pin::new(stream).poll_read(context, out),
        }
    }
}
