//! Kernel TLS (kTLS), which keeps `sendfile` usable on encrypted connections.
//!
//! rustls performs the handshake and the session keys are then installed on the socket. From then
//! on, the kernel encrypts and decrypts the data.
//!
//! Use `KernelTlsAcceptor`, which needs the `tokio` feature. [`KernelTls`] only installs the first
//! keys and leaves the rest of the protocol to the caller.

#[cfg(feature = "tokio")]
mod acceptor;
#[cfg(feature = "tokio")]
mod control;
mod keys;
#[cfg(feature = "tokio")]
mod session;
#[cfg(feature = "tokio")]
mod stream;

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;

use alluvium_platform::socket::{TlsDirection, enable_tls};
use rustls::{ProtocolVersion, ServerConnection};

#[cfg(feature = "tokio")]
pub use self::{acceptor::KernelTlsAcceptor, stream::KernelTlsStream};

/// Proof that kernel TLS is attached to a socket. Data is unencrypted until the keys are installed.
#[derive(Debug)]
pub struct KernelTls(());

/// The reason kernel TLS could not be enabled.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KernelTlsError {
    /// The kernel does not support TLS on this socket. The socket is unchanged; use rustls instead.
    #[error("kernel TLS is not available")]
    Missing(#[source] io::Error),
    /// The handshake is incomplete, or rustls has buffered data. Close the socket.
    #[error("the TLS handshake is incomplete or the connection has buffered data")]
    Unready,
    /// The connection uses a version or cipher that the kernel lacks. Close the socket.
    #[error("kernel TLS does not support the negotiated version or cipher")]
    Cipher,
    /// The rustls config does not set `enable_secret_extraction`. Close the socket.
    #[error("cannot extract the TLS keys; set `enable_secret_extraction` in the rustls config")]
    Secrets(#[source] rustls::Error),
    /// The kernel rejected the keys. Close the socket.
    #[error("the kernel rejected the TLS keys")]
    Keys(#[source] io::Error),
}

impl KernelTls {
    /// Attaches kernel TLS to a connected TCP socket, before or after the handshake.
    ///
    /// The kernel loads its `tls` module on first use.
    ///
    /// # Errors
    ///
    /// Returns [`KernelTlsError::Missing`] if kernel TLS is unavailable. The socket is unchanged,
    /// so the caller can fall back to a rustls stream.
    pub fn attach(socket: impl AsFd) -> Result<Self, KernelTlsError> {
        enable_tls(socket).map_err(KernelTlsError::Missing)?;
        Ok(Self(()))
    }

    /// Installs the keys of a completed handshake on the socket.
    ///
    /// Afterwards, read and write plaintext, for example with
    /// [`SocketSender::send`](crate::SocketSender::send). A read that fails with `EIO` has reached
    /// a TLS control record, usually `close_notify`.
    ///
    /// The keys cannot be updated and no `close_notify` is sent. With AES-GCM, the caller must
    /// close the connection before 2^24 records. `KernelTlsAcceptor` handles all of this.
    ///
    /// The connection must not have read past the handshake, which [`handshake`] guarantees.
    ///
    /// # Errors
    ///
    /// Returns any [`KernelTlsError`] except `Missing`. The caller must close the socket.
    pub fn take_over(
        self,
        socket: impl AsFd,
        mut connection: ServerConnection,
    ) -> Result<(), KernelTlsError> {
        if connection.is_handshaking() || connection.wants_write() || has_plaintext(&mut connection)
        {
            return Err(KernelTlsError::Unready);
        }
        let version = match connection.protocol_version() {
            Some(ProtocolVersion::TLSv1_2) => keys::Version::V1_2,
            Some(ProtocolVersion::TLSv1_3) => keys::Version::V1_3,
            _ => return Err(KernelTlsError::Cipher),
        };
        let secrets = connection.dangerous_extract_secrets().map_err(KernelTlsError::Secrets)?;
        keys::install(&socket, TlsDirection::Send, version, &secrets.tx)?;
        keys::install(&socket, TlsDirection::Receive, version, &secrets.rx)?;
        Ok(())
    }
}

/// Performs the server handshake on a blocking socket without reading past its end.
///
/// Either the kernel or `rustls::StreamOwned` can then take over the connection.
///
/// # Errors
///
/// Returns the socket's error, or `InvalidData` if the peer violates the TLS protocol.
pub fn handshake(
    socket: &mut (impl Read + Write),
    connection: &mut ServerConnection,
) -> io::Result<()> {
    loop {
        socket.write_all(&output(connection)?)?;
        if !connection.is_handshaking() {
            return socket.flush();
        }
        let mut record = vec![0; RECORD_HEADER_BYTES];
        socket.read_exact(&mut record)?;
        record.resize(record_bytes(&record), 0);
        socket.read_exact(&mut record[RECORD_HEADER_BYTES..])?;
        if let Err(error) = feed(connection, &record) {
            // Try to send the alert to the client, but report the original error.
            let _best_effort = socket.write_all(&output(connection)?);
            return Err(error);
        }
    }
}

/// Performs [`handshake`] on an async stream.
///
/// This is not cancel safe. Close the socket if the future is dropped before it completes.
///
/// # Errors
///
/// See [`handshake`].
#[cfg(feature = "tokio")]
pub async fn handshake_async(
    socket: &mut (impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin),
    connection: &mut ServerConnection,
) -> io::Result<()> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    loop {
        socket.write_all(&output(connection)?).await?;
        if !connection.is_handshaking() {
            return socket.flush().await;
        }
        let mut record = vec![0; RECORD_HEADER_BYTES];
        socket.read_exact(&mut record).await?;
        record.resize(record_bytes(&record), 0);
        socket.read_exact(&mut record[RECORD_HEADER_BYTES..]).await?;
        if let Err(error) = feed(connection, &record) {
            let _best_effort = socket.write_all(&output(connection)?).await;
            return Err(error);
        }
    }
}

/// The size of a TLS record header: content type, version and length.
const RECORD_HEADER_BYTES: usize = 5;

/// Returns the size of the record, including this header. The payload is under 64 KiB.
fn record_bytes(header: &[u8]) -> usize {
    RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([header[3], header[4]]))
}

/// Drains the pending TLS output.
fn output(connection: &mut ServerConnection) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while connection.wants_write() {
        connection.write_tls(&mut bytes)?;
    }
    Ok(bytes)
}

/// Passes one record to rustls.
fn feed(connection: &mut ServerConnection, mut record: &[u8]) -> io::Result<()> {
    while !record.is_empty() {
        connection.read_tls(&mut record)?;
        let processed = connection.process_new_packets();
        processed.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    }
    Ok(())
}

/// Returns whether rustls has buffered decrypted client data.
fn has_plaintext(connection: &mut ServerConnection) -> bool {
    connection.process_new_packets().is_ok_and(|state| state.plaintext_bytes_to_read() > 0)
}
