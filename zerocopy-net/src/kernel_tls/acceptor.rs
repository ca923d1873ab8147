//! The kernel probe and the server handshake that yields a [`KernelTlsStream`].

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;

use alluvium_platform::socket::{TlsDirection, enable_tls, set_tls_keys};
use rustls::ServerConfig;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::session::{KeyPolicy, Session};
use super::{KernelTlsError, KernelTlsStream, RECORD_HEADER_BYTES, keys, record_bytes};

/// Performs TLS handshakes with rustls and hands the connections to the kernel.
///
/// # Examples
///
/// ```no_run
/// use alluvium_zerocopy_net::kernel_tls::KernelTlsAcceptor;
/// use alluvium_zerocopy_net::{Response, SocketSender};
/// use tokio::io::AsyncWriteExt;
///
/// # async fn serve(config: rustls::ServerConfig, socket: tokio::net::TcpStream)
/// # -> Result<(), Box<dyn std::error::Error>> {
/// let acceptor = KernelTlsAcceptor::new(config)?;
/// let mut stream = acceptor.accept(socket).await?;
/// SocketSender::new().send_async(&stream, &mut Response::new().bytes("hello")).await?;
/// stream.shutdown().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct KernelTlsAcceptor {
    config: Arc<ServerConfig>,
    policy: KeyPolicy,
}

impl KernelTlsAcceptor {
    /// Probes the kernel over loopback connections. Call this once, because it may load modules.
    ///
    /// Enables secret extraction and disables early data in `config`.
    ///
    /// # Errors
    ///
    /// Returns [`KernelTlsError::Missing`] unless the kernel supports TLS 1.3 with both AES-GCM and
    /// ChaCha20-Poly1305. Use a rustls stream in that case.
    pub fn new(config: ServerConfig) -> Result<Self, KernelTlsError> {
        let can_update = probe().map_err(KernelTlsError::Missing)?;
        Ok(Self::with_policy(config, KeyPolicy { can_update, records: u64::MAX }))
    }

    /// Returns an acceptor for another config, such as a renewed certificate, without probing.
    #[must_use]
    pub fn with_config(&self, config: ServerConfig) -> Self {
        Self::with_policy(config, self.policy)
    }

    fn with_policy(mut config: ServerConfig, policy: KeyPolicy) -> Self {
        config.enable_secret_extraction = true;
        config.max_early_data_size = 0;
        Self { config: Arc::new(config), policy }
    }

    /// Returns whether the kernel can replace a connection's keys, as Linux 6.14 and later can.
    ///
    /// Otherwise a connection ends when either side needs a key update.
    #[must_use]
    pub const fn supports_key_update(&self) -> bool {
        self.policy.can_update
    }

    /// Lowers the number of records after which a send key is retired.
    ///
    /// The default and maximum is seven eighths of the cipher's confidentiality limit. The count is
    /// checked before each write or sender turn, so a key can exceed it by one turn.
    #[must_use]
    pub fn records_per_key(mut self, records: u64) -> Self {
        self.policy.records = records.max(1);
        self
    }

    /// Performs the handshake and installs the keys. The caller should apply a timeout.
    ///
    /// # Errors
    ///
    /// Returns the socket's error, `InvalidData` if the handshake fails, or a wrapped
    /// [`KernelTlsError`] if the kernel rejects the keys.
    pub async fn accept(&self, mut socket: TcpStream) -> io::Result<KernelTlsStream> {
        enable_tls(&socket)?;
        let mut connection =
            UnbufferedServerConnection::new(Arc::clone(&self.config)).map_err(io::Error::other)?;
        handshake(&mut socket, &mut connection).await?;
        let certificate = connection.peer_certificates().and_then(<[_]>::first).cloned();
        let session =
            Session::install(&socket, connection, self.policy).map_err(io::Error::other)?;
        Ok(KernelTlsStream::new(socket, session, certificate))
    }
}

/// Installs a key for each cipher and returns whether the kernel accepts a second one.
fn probe() -> io::Result<bool> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut can_update = true;
    for info in keys::probes() {
        let socket = std::net::TcpStream::connect(listener.local_addr()?)?;
        enable_tls(&socket)?;
        for direction in [TlsDirection::Send, TlsDirection::Receive] {
            set_tls_keys(&socket, direction, &info)?;
            can_update &= set_tls_keys(&socket, direction, &info).is_ok();
        }
    }
    Ok(can_update)
}

/// Reads record headers and bodies in turn, so that nothing after the handshake is consumed.
async fn handshake(
    socket: &mut TcpStream,
    connection: &mut UnbufferedServerConnection,
) -> io::Result<()> {
    let mut input = Vec::new();
    let mut body_bytes = None;
    while connection.is_handshaking() {
        let start = input.len();
        if start > MAX_HANDSHAKE_BYTES {
            return Err(io::Error::new(ErrorKind::InvalidData, "the TLS handshake exceeds 1 MiB"));
        }
        input.resize(start + body_bytes.unwrap_or(RECORD_HEADER_BYTES), 0);
        socket.read_exact(&mut input[start..]).await?;
        body_bytes =
            body_bytes.is_none().then(|| record_bytes(&input[start..]) - RECORD_HEADER_BYTES);
        let mut output = Vec::new();
        let processed = process(connection, &mut input, &mut output);
        // After a failure, the output is the alert.
        processed.and(socket.write_all(&output).await)?;
    }
    Ok(())
}

/// Runs rustls until it needs more input or fails.
fn process(
    connection: &mut UnbufferedServerConnection,
    input: &mut Vec<u8>,
    output: &mut Vec<u8>,
) -> io::Result<()> {
    let mut result = Ok(());
    let mut needs_input = false;
    while !needs_input && (result.is_ok() || connection.wants_write()) {
        let status = connection.process_tls_records(input);
        let discard = status.discard;
        match status.state {
            Ok(ConnectionState::EncodeTlsData(mut data)) => encode(&mut data, output)?,
            Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
            Ok(ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_)) => {
                needs_input = true;
            }
            Ok(_) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) => result = Err(io::Error::new(ErrorKind::InvalidData, error)),
        }
        input.drain(..discard);
    }
    result
}

fn encode(
    data: &mut EncodeTlsData<'_, ServerConnectionData>,
    output: &mut Vec<u8>,
) -> io::Result<()> {
    let start = output.len();
    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
        output.resize(start + size.required_size, 0);
    }
    data.encode(&mut output[start..]).map(drop).map_err(io::Error::other)
}

/// The limit on buffered handshake records. rustls limits one message to 64 KiB.
const MAX_HANDSHAKE_BYTES: usize = 1 << 20;
