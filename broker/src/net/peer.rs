//! The connection state that request handlers see.

use std::net::SocketAddr;

use tokio::sync::watch;

use super::{Disconnect, Readers, Stream};
use crate::access::Access;
use crate::tiered::RemoteReads;

/// The connection that a request arrived on.
#[derive(Debug)]
pub(crate) struct Peer<'a> {
    pub(crate) stream: &'a Stream,
    /// The local address that the client connected to.
    pub(crate) local: SocketAddr,
    /// The client and its permissions for this request.
    pub(crate) access: Access<'a>,
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) readers: &'a Readers,
    pub(crate) remote: &'a RemoteReads,
}

impl Peer<'_> {
    /// Waits until the client disconnects or the broker shuts down.
    pub(crate) async fn gone(&self) -> Disconnect {
        let mut stopping = self.stopping.clone();
        tokio::select! {
            () = self.stream.closed() => Disconnect::Gone,
            _ = stopping.wait_for(|stopping| *stopping) => Disconnect::Stopping,
        }
    }
}
