//! The TLS state that the kernel leaves to user space: key updates, alerts and the record limit.
//!
//! Every operation is non-blocking and can be repeated after `WouldBlock`.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};

use alluvium_platform::socket::Errno;
use alluvium_platform::socket::TlsDirection;
use alluvium_platform::tls::{receive, send_control, sent_records};
use rustls::kernel::KernelConnection;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::{AlertDescription, ContentType, SupportedCipherSuite};

use super::KernelTlsError;
use super::control::{Control, FATAL, KEY_UPDATE, WARNING};
use super::keys::{self, Version};

/// When a send key is retired, and whether it can be replaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyPolicy {
    pub(super) can_update: bool,
    pub(super) records: u64,
}

pub(super) struct Session {
    secrets: KernelConnection<ServerConnectionData>,
    version: Version,
    policy: KeyPolicy,
    crypto_info_len: usize,
    /// The start of a control message that did not fit in the caller's buffer.
    partial: Option<(ContentType, Vec<u8>)>,
    /// Whether the peer has requested a key update, which must precede further data.
    owes_key_update: bool,
    is_read_closed: bool,
    is_write_closed: bool,
    /// The error that ended the connection. Every later operation repeats it.
    failure: Option<(ErrorKind, String)>,
}

impl Session {
    /// Installs the keys of a completed handshake.
    pub(super) fn install(
        socket: impl AsFd,
        connection: UnbufferedServerConnection,
        mut policy: KeyPolicy,
    ) -> Result<Self, KernelTlsError> {
        let (first, secrets) =
            connection.dangerous_into_kernel_connection().map_err(KernelTlsError::Secrets)?;
        let (version, suite) = match secrets.negotiated_cipher_suite() {
            SupportedCipherSuite::Tls12(suite) => (Version::V1_2, &suite.common),
            SupportedCipherSuite::Tls13(suite) => (Version::V1_3, &suite.common),
        };
        policy.can_update &= matches!(version, Version::V1_3);
        // The margin covers the records sent between two checks.
        policy.records = policy.records.min(suite.confidentiality_limit / 8 * 7);
        let crypto_info_len = keys::install(&socket, TlsDirection::Send, version, &first.tx)?;
        keys::install(&socket, TlsDirection::Receive, version, &first.rx)?;
        Ok(Self {
            secrets,
            version,
            policy,
            crypto_info_len,
            partial: None,
            owes_key_update: false,
            is_read_closed: false,
            is_write_closed: false,
            failure: None,
        })
    }

    /// Fails if the connection has failed.
    pub(super) fn check(&self) -> io::Result<()> {
        self.failure.as_ref().map_or(Ok(()), |(kind, text)| Err(io::Error::new(*kind, &**text)))
    }

    /// Receives once into a non-empty buffer. Returns the number of application bytes, 0 after
    /// `close_notify`, or `None` if the record held no application data.
    pub(super) fn read(
        &mut self,
        socket: BorrowedFd<'_>,
        buffer: &mut [u8],
    ) -> io::Result<Option<usize>> {
        if self.is_read_closed {
            return Ok(Some(0));
        }
        let (content_type, len) = match receive(socket, buffer) {
            Ok(Some((content_type, len))) => (ContentType::from(content_type), len),
            Ok(None) => {
                let text = "the peer closed the connection without a TLS close_notify";
                return Err(io::Error::new(ErrorKind::UnexpectedEof, text));
            }
            Err(error) => {
                return Err(match Errno::from_io_error(&error) {
                    Some(Errno::BADMSG) => self.reject(socket, AlertDescription::BadRecordMac),
                    Some(Errno::MSGSIZE) => self.reject(socket, AlertDescription::RecordOverflow),
                    Some(Errno::AGAIN) => error,
                    _ => self.fail(error.kind(), error.to_string()),
                });
            }
        };
        let (expected, mut message) = self.partial.take().unwrap_or((content_type, Vec::new()));
        if content_type != expected {
            return Err(self.reject(socket, AlertDescription::UnexpectedMessage));
        }
        if content_type == ContentType::ApplicationData {
            return Ok((len > 0).then_some(len));
        }
        message.extend_from_slice(&buffer[..len]);
        match Control::parse(self.version, content_type, &message) {
            Control::Incomplete => self.partial = Some((content_type, message)),
            Control::Warning => {}
            Control::CloseNotify => self.is_read_closed = true,
            Control::Fatal(alert) => {
                let text = format!("the peer sent the TLS alert {alert:?}");
                return Err(self.fail(ErrorKind::InvalidData, text));
            }
            Control::KeyUpdate { .. } if !self.policy.can_update => {
                send_fatal(socket, AlertDescription::InternalError);
                let text =
                    "the peer updated its TLS key, which kernel TLS supports from Linux 6.14";
                return Err(self.fail(ErrorKind::Unsupported, text.to_owned()));
            }
            Control::KeyUpdate { is_requested } => {
                self.update_key(socket, TlsDirection::Receive)?;
                self.owes_key_update |= is_requested;
            }
            Control::Invalid(alert) => return Err(self.reject(socket, alert)),
        }
        Ok(None)
    }

    /// Replaces the send key if that is due. Closes the connection if it is due but impossible.
    pub(super) fn before_write(&mut self, socket: BorrowedFd<'_>) -> io::Result<()> {
        self.check()?;
        if self.is_write_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let records = sent_records(socket, self.crypto_info_len)?;
        if records < self.policy.records && !self.owes_key_update {
            return Ok(());
        }
        if !self.policy.can_update {
            self.close(socket)?;
            let text = format!(
                "the TLS key is exhausted after {records} records; \
                 replacing it requires TLS 1.3 and Linux 6.14"
            );
            return Err(self.fail(ErrorKind::Unsupported, text));
        }
        send_control(socket, ContentType::Handshake.into(), &KEY_UPDATE)?;
        self.owes_key_update = false;
        self.update_key(socket, TlsDirection::Send)
    }

    /// Sends `close_notify`, unless it was sent before or the connection has failed.
    pub(super) fn close(&mut self, socket: BorrowedFd<'_>) -> io::Result<()> {
        if !self.is_write_closed && self.failure.is_none() {
            let alert = [WARNING, AlertDescription::CloseNotify.into()];
            send_control(socket, ContentType::Alert.into(), &alert)?;
            self.is_write_closed = true;
        }
        Ok(())
    }

    fn update_key(&mut self, socket: BorrowedFd<'_>, direction: TlsDirection) -> io::Result<()> {
        let next = match direction {
            TlsDirection::Send => self.secrets.update_tx_secret(),
            _ => self.secrets.update_rx_secret(),
        };
        next.map_err(KernelTlsError::Secrets)
            .and_then(|next| keys::install(socket, direction, self.version, &next))
            .map(drop)
            .map_err(|error| {
                self.fail(ErrorKind::Other, format!("TLS key update failed: {error:?}"))
            })
    }

    /// Ends the connection because the peer violated the protocol.
    fn reject(&mut self, socket: BorrowedFd<'_>, alert: AlertDescription) -> io::Error {
        send_fatal(socket, alert);
        self.fail(ErrorKind::InvalidData, format!("the peer sent an invalid TLS record: {alert:?}"))
    }

    fn fail(&mut self, kind: ErrorKind, text: String) -> io::Error {
        self.failure = Some((kind, text.clone()));
        io::Error::new(kind, text)
    }
}

/// Sends a fatal alert if the socket has room. The connection ends either way.
fn send_fatal(socket: BorrowedFd<'_>, alert: AlertDescription) {
    let _best_effort = send_control(socket, ContentType::Alert.into(), &[FATAL, alert.into()]);
}
