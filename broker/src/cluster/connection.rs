//! An outbound connection to a controller or another broker.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use alluvium_auth::sasl::{ClientExchange, Login};
use alluvium_auth::tls;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, RequestHeader, ResponseHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::blocking::lookup_host;
use crate::security::{ClientSecurity, TLS_READ_BYTES};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The failure of an outbound request. The peer may still have processed the request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timed out")]
    TimedOut,
    #[error("the response is not in this listener's security protocol, or exceeds 256 MiB")]
    Frame,
    #[error(
        "{mechanism} authentication as {user:?} failed: {reason}; check the listener's JAAS config"
    )]
    Authentication { mechanism: &'static str, user: String, reason: String },
    #[error(transparent)]
    Codec(#[from] anyhow::Error),
    #[error("the request was rejected with {}", crate::error::code_name(.0.code()))]
    Rejected(ResponseError),
}

/// Converts the error code of a response.
pub(crate) fn check(code: i16) -> Result<(), CallError> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(CallError::Rejected(error)))
}

/// A TCP or TLS stream.
trait Socket: AsyncRead + AsyncWrite + Unpin + Send + Sync + std::fmt::Debug {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync + std::fmt::Debug> Socket for T {}

/// A connection with one request in flight. Drop it after an error or a cancelled call.
#[derive(Debug)]
pub(crate) struct Connection {
    socket: Box<dyn Socket>,
    pub(super) local_addr: SocketAddr,
    /// The credentials, and the time from which the SASL session must be renewed.
    renewal: Option<(Login, Instant)>,
    client_id: StrBytes,
    correlation_id: i32,
    /// Reused once the caller has dropped the previous response.
    buffer: BytesMut,
}

impl Connection {
    /// Connects to `host:port`, and authenticates.
    pub(super) async fn open(
        security: &ClientSecurity,
        address: &str,
        client_id: &str,
    ) -> Result<Self, CallError> {
        let opened = timeout(CONNECT_TIMEOUT, connect(security, address)).await;
        let (socket, local_addr) = opened.map_err(|_elapsed| CallError::TimedOut)??;
        let (client_id, buffer) = (StrBytes::from_string(client_id.to_owned()), BytesMut::new());
        let mut connection =
            Self { socket, local_addr, renewal: None, client_id, correlation_id: 0, buffer };
        if let Some(login) = &security.login {
            connection.authenticate(login.clone()).await?;
        }
        Ok(connection)
    }

    /// Runs a SASL exchange. Its own calls start no other, because `renewal` is unset.
    async fn authenticate(&mut self, login: Login) -> Result<(), CallError> {
        let (mechanism, start) = (login.mechanism().name(), Instant::now());
        let failed = |reason: String| CallError::Authentication {
            mechanism,
            user: login.user().to_owned(),
            reason,
        };
        let request = SaslHandshakeRequest::default().with_mechanism(mechanism.into());
        let response = self.call(1, &request, CONNECT_TIMEOUT).await?;
        check(response.error_code).map_err(|error| failed(error.to_string()))?;
        let mut next = Some(ClientExchange::start(&login).map_err(|it| failed(it.to_string()))?);
        let mut lifetime_ms = 0;
        while let Some((exchange, message)) = next {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let response = self.call(1, &request, CONNECT_TIMEOUT).await?;
            check(response.error_code).map_err(|error| failed(error.to_string()))?;
            lifetime_ms = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
            next = exchange.step(&response.auth_bytes).map_err(|it| failed(it.to_string()))?;
        }
        // Kafka's clients also renew after 85% of the lifetime.
        let due = start.checked_add(Duration::from_millis(lifetime_ms).mul_f64(0.85));
        self.renewal = due.filter(|_| lifetime_ms > 0).map(|due| (login, due));
        Ok(())
    }

    /// Sends a request and decodes its response.
    pub(crate) async fn call<Q: Request>(
        &mut self,
        version: i16,
        request: &Q,
        limit: Duration,
    ) -> Result<Q::Response, CallError> {
        let key = ApiKey::try_from(Q::KEY).map_err(|()| CallError::Frame)?;
        let mut body = BytesMut::new();
        request.encode(&mut body, version)?;
        let mut response = self.exchange(key, version, &body, limit).await?;
        Ok(Q::Response::decode(&mut response, version)?)
    }

    /// Sends an encoded request body and returns the response body.
    pub(crate) async fn exchange(
        &mut self,
        key: ApiKey,
        version: i16,
        body: &[u8],
        limit: Duration,
    ) -> Result<Bytes, CallError> {
        if let Some((login, _)) = self.renewal.take_if(|(_, due)| Instant::now() >= *due) {
            self.renew(login).await?;
        }
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = header(key as i16, version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let header_version = key.request_header_version(version);
        let len = header.compute_size(header_version)? + body.len();
        let mut frame = BytesMut::with_capacity(len + 4);
        frame.put_i32(i32::try_from(len).map_err(anyhow::Error::from)?);
        header.encode(&mut frame, header_version)?;
        frame.put_slice(body);
        let response = timeout(limit, self.round_trip(&frame)).await;
        let mut response = response.map_err(|_elapsed| CallError::TimedOut)??;
        ResponseHeader::decode(&mut response, key.response_header_version(version))?;
        Ok(response)
    }

    /// Boxes the recursive call.
    fn renew(
        &mut self,
        login: Login,
    ) -> Pin<Box<dyn Future<Output = Result<(), CallError>> + Send + '_>> {
        Box::pin(self.authenticate(login))
    }

    async fn round_trip(&mut self, frame: &[u8]) -> Result<Bytes, CallError> {
        self.socket.write_all(frame).await?;
        self.socket.flush().await?;
        // Start at the front of the allocation, so that responses reuse cached memory.
        let _is_reclaimed = self.buffer.try_reclaim(self.buffer.capacity() + 1);
        self.fill(8).await?;
        let len = usize::try_from(self.buffer.get_i32()).unwrap_or(usize::MAX);
        if len > MAX_RESPONSE_BYTES || !self.buffer.starts_with(&self.correlation_id.to_be_bytes())
        {
            return Err(CallError::Frame);
        }
        self.fill(len).await?;
        Ok(self.buffer.split_to(len).freeze())
    }

    async fn fill(&mut self, len: usize) -> io::Result<()> {
        while self.buffer.len() < len {
            self.buffer.reserve((len - self.buffer.len()).max(4096));
            if self.socket.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed"));
            }
        }
        Ok(())
    }
}

async fn connect(
    security: &ClientSecurity,
    address: &str,
) -> io::Result<(Box<dyn Socket>, SocketAddr)> {
    let socket = TcpStream::connect(&*lookup_host(address.to_owned()).await?).await?;
    socket.set_nodelay(true)?;
    rustix::net::sockopt::set_socket_keepalive(&socket, true)?;
    let local = socket.local_addr()?;
    let Some(config) = security.tls() else { return Ok((Box::new(socket), local)) };
    let host = address.rsplit_once(':').map_or(address, |it| it.0).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream =
        TlsConnector::from(config).connect(name, BufReader::with_capacity(TLS_READ_BYTES, socket));
    let failed = |error: io::Error| {
        io::Error::new(error.kind(), format!("TLS handshake: {}", tls::explain(&error)))
    };
    Ok((Box::new(stream.await.map_err(failed)?), local))
}

/// Encodes a request with its header, as the content of an envelope.
pub(super) fn enclose<Q: Request>(version: i16, request: &Q) -> Result<Bytes, CallError> {
    let mut bytes = BytesMut::new();
    header(Q::KEY, version).encode(&mut bytes, Q::header_version(version))?;
    request.encode(&mut bytes, version)?;
    Ok(bytes.freeze())
}

/// Decodes the response in an envelope.
pub(super) fn unwrap<Q: Request>(version: i16, mut bytes: Bytes) -> Result<Q::Response, CallError> {
    ResponseHeader::decode(&mut bytes, Q::Response::header_version(version))?;
    Ok(Q::Response::decode(&mut bytes, version)?)
}

fn header(key: i16, version: i16) -> RequestHeader {
    RequestHeader::default().with_request_api_key(key).with_request_api_version(version)
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub(super) fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
