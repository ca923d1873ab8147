//! The network layer: sockets, request framing, responses and resource limits.

mod backpressure;
mod budget;
mod frame;
mod listener;
mod peer;
mod readers;
mod reply;
mod stream;
mod tls;

pub(crate) use backpressure::UsedDisks;
pub(crate) use budget::{Budget, Reservation};
pub(crate) use frame::{Frame, FrameReader, Header, Progress, Timeouts};
pub(crate) use listener::{ListenerSecurity, Offered};
pub(crate) use peer::Peer;
pub(crate) use readers::Readers;
pub(crate) use reply::{Reply, ReplyBuilder};
pub(crate) use stream::Stream;

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

use kafka_protocol::messages::ApiKey;
use tokio::net::TcpSocket;

use crate::wire::Malformed;

/// The reason for closing a connection. Other connections are unaffected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Disconnect {
    #[error("request size {size} is out of range (0..={max}); see `socket.request.max.bytes`")]
    FrameSize { size: i64, max: u32 },
    #[error("the client started TLS on a listener without it; check its `security.protocol`")]
    UnexpectedTls,
    #[error("timed out reading a request")]
    Stalled,
    #[error("idle for longer than `connections.max.idle.ms`")]
    Idle,
    #[error("timed out sending a response")]
    SendTimeout,
    #[error("timed out waiting for request memory; see `queued.max.request.bytes`")]
    MemoryTimeout,
    #[error("unsupported request: API key {key}, version {version}")]
    Unsupported { key: i16, version: i16 },
    #[error("malformed request")]
    Malformed { source: Malformed },
    #[error("cannot decode the {key:?} request")]
    Decode { key: ApiKey, source: anyhow::Error },
    #[error("cannot encode the {key:?} response")]
    Encode { key: ApiKey, source: anyhow::Error },
    #[error("a produce request with acks=0 failed with {}", crate::error::code_name(*code))]
    Unacknowledged { code: i16 },
    #[error("cannot forward the {key:?} request to the controller")]
    Forward { key: ApiKey, source: crate::cluster::CallError },
    #[error("socket error")]
    Socket { source: io::Error },
    #[error("cannot send a response")]
    Send { source: alluvium_zerocopy_net::SendError },
    #[error("TLS handshake failed")]
    Tls { source: io::Error },
    #[error("the client did not authenticate in time")]
    AuthenticationTimeout,
    #[error("SASL authentication failed: {reason}")]
    Authentication { reason: String },
    #[error("the SASL session expired; see `connections.max.reauth.ms`")]
    SessionExpired,
    #[error("the client disconnected")]
    Gone,
    #[error("the broker is shutting down")]
    Stopping,
}

impl From<Malformed> for Disconnect {
    fn from(source: Malformed) -> Self {
        Self::Malformed { source }
    }
}

/// Binds a socket without listening, so that clients are refused until the logs are loaded.
pub(crate) fn bind(addr: SocketAddr, is_dual_stack: bool) -> io::Result<TcpSocket> {
    // A host without IPv6 cannot create such a socket.
    let (socket, local) = match TcpSocket::new_v6() {
        Ok(socket) if is_dual_stack => (socket, (Ipv6Addr::UNSPECIFIED, addr.port()).into()),
        _ if addr.is_ipv4() => (TcpSocket::new_v4()?, addr),
        socket => (socket?, addr),
    };
    if local.is_ipv6() && local.ip().is_unspecified() {
        rustix::net::sockopt::set_ipv6_v6only(&socket, !is_dual_stack)?;
    }
    // Accepted sockets inherit this.
    socket.set_keepalive(true)?;
    socket.set_reuseaddr(true)?;
    socket.bind(local).map_err(|error| io::Error::new(error.kind(), format!("{addr}: {error}")))?;
    Ok(socket)
}

/// Converts the IPv4-mapped address that a dual-stack socket reports to IPv4.
pub(crate) const fn canonical(addr: SocketAddr) -> SocketAddr {
    SocketAddr::new(addr.ip().to_canonical(), addr.port())
}
