//! The accept loop and graceful connection shutdown.

mod admission;
mod connection;
mod intake;
mod login;
mod pipeline;
mod reload;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::Requester;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub(crate) use self::admission::Admission;
use self::admission::Slot;
use self::connection::serve;
use self::login::Login;
pub(crate) use self::reload::reload_stores;
use crate::blocking::{TaskSet, spawn};
use crate::net::{Disconnect, ListenerSecurity, canonical};
use crate::observe::Open;
use crate::state::BrokerState;

/// The listening socket and its connections.
#[derive(Debug)]
pub(crate) struct Server {
    stop: watch::Sender<bool>,
    accepting: JoinHandle<()>,
}

impl Server {
    /// Starts accepting connections.
    pub(crate) fn start(
        socket: TcpSocket,
        state: Arc<BrokerState>,
        security: Arc<ListenerSecurity>,
        admission: Admission,
    ) -> io::Result<Self> {
        let listener = socket.listen(BACKLOG)?;
        let (stop, stopping) = watch::channel(false);
        let accepting = spawn(accept(state, security, admission, listener, stopping));
        Ok(Self { stop, accepting })
    }

    /// Stops accepting, waits for in-flight requests and closes every connection.
    pub(crate) async fn stop(self) {
        self.stop.send(true).ok();
        self.accepting.await.ok();
    }
}

async fn accept(
    state: Arc<BrokerState>,
    security: Arc<ListenerSecurity>,
    mut admission: Admission,
    listener: TcpListener,
    mut stopping: watch::Receiver<bool>,
) {
    let mut connections = TaskSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_ended) = connections.join_next() => continue,
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        let (socket, peer) = match accepted {
            Ok((socket, peer)) => (socket, canonical(peer)),
            Err(error) => {
                // Usually the file descriptor limit: back off until connections close.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let admitted = tokio::select! {
            admitted = admission.admit(&state, peer) => admitted,
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        let Some(slot) = admitted else { continue };
        let (state, security, stopping) =
            (Arc::clone(&state), Arc::clone(&security), stopping.clone());
        connections.spawn(async move {
            let open = Open::count();
            match run_connection(state, &security, (socket, peer, slot), stopping).await {
                Ok(()) | Err(Disconnect::Gone | Disconnect::Stopping) => {}
                Err(reason) => {
                    let error = &reason as &dyn std::error::Error;
                    tracing::info!(%peer, error, "disconnected");
                }
            }
            drop(open);
        });
    }
    drop(listener);
    drain_connections(connections, SHUTDOWN_TIMEOUT).await;
}

/// Waits for connections to finish, then aborts the rest.
///
/// A task in blocking code cannot be aborted. It is abandoned after a second timeout so that the
/// logs can still be closed.
async fn drain_connections(mut connections: TaskSet<()>, limit: Duration) {
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if timeout(limit, all_ended).await.is_ok() {
        return;
    }
    tracing::warn!(connections = connections.len(), "aborting connections after shutdown timeout");
    if timeout(limit, connections.shutdown()).await.is_err() {
        tracing::error!(connections = connections.len(), "abandoning blocked connections");
    }
}

async fn run_connection(
    state: Arc<BrokerState>,
    security: &ListenerSecurity,
    (socket, peer, slot): (TcpStream, SocketAddr, Slot),
    mut stopping: watch::Receiver<bool>,
) -> Result<(), Disconnect> {
    socket.set_nodelay(true).map_err(|source| Disconnect::Socket { source })?;
    let (stream, user) = tokio::select! {
        biased;
        accepted = timeout(login::time_limit(&state), Box::pin(security.accept(socket))) => {
            accepted.map_err(|_elapsed| Disconnect::AuthenticationTimeout)??
        }
        _ = stopping.wait_for(|stopping| *stopping) => return Ok(()),
    };
    let login = Login::new(Requester::user(&user, peer.ip()));
    serve(state, (login, &security.mechanisms), stream, slot, stopping).await
}

/// Length of the accept queue.
pub(crate) const BACKLOG: u32 = 1024;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use tokio::task::block_in_place;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn blocked_request_does_not_prevent_shutdown() {
        let (release, held) = std::sync::mpsc::channel::<()>();
        let (tell, mut began) = tokio::sync::oneshot::channel();
        let mut connections = TaskSet::new();
        connections.spawn(async move {
            tell.send(()).ok();
            block_in_place(|| held.recv().ok());
        });
        while began.try_recv().is_err() {
            tokio::task::yield_now().await;
        }
        let ended =
            timeout(Duration::from_secs(5), drain_connections(connections, ACCEPT_PAUSE)).await;
        drop(release);
        assert!(ended.is_ok());
    }
}
