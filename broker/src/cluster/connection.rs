//! An outbound connection to a controller or another broker.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The failure of an outbound request. The peer may still have processed the request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timed out")]
    TimedOut,
    #[error("the response is not in Kafka's plaintext protocol, or exceeds 256 MiB")]
    Frame,
    #[error(transparent)]
    Codec(#[from] anyhow::Error),
    #[error("the request was rejected with {}", crate::error::code_name(.0.code()))]
    Rejected(ResponseError),
}

/// Converts the error code of a response.
pub(crate) fn check(code: i16) -> Result<(), CallError> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(CallError::Rejected(error)))
}

/// A connection with one request in flight. Drop it after an error or a cancelled call.
#[derive(Debug)]
pub(crate) struct Connection {
    socket: TcpStream,
    client_id: StrBytes,
    correlation_id: i32,
    /// Reused once the caller has dropped the previous response.
    buffer: BytesMut,
}

impl Connection {
    /// Connects to `host:port`.
    pub(crate) async fn open(address: &str, client_id: &str) -> Result<Self, CallError> {
        let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let socket = socket.map_err(|_elapsed| CallError::TimedOut)??;
        socket.set_nodelay(true)?;
        let client_id = StrBytes::from_string(client_id.to_owned());
        Ok(Self { socket, client_id, correlation_id: 0, buffer: BytesMut::new() })
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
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

    async fn round_trip(&mut self, frame: &[u8]) -> Result<Bytes, CallError> {
        self.socket.write_all(frame).await?;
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
