//! Resolves host names, also at the thread limit, where tokio's own lookup can panic.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::ControlFlow;

use alluvium_platform::blocking;
use alluvium_tasks::ElasticPool;
use tokio::sync::oneshot;

/// Returns the addresses of `host`. If no thread can start, the lookup runs on the calling one.
pub(crate) async fn lookup_host(
    host: impl ToSocketAddrs + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    static POOL: ElasticPool = ElasticPool::new("name-lookup", 64);
    let (sender, addresses) = oneshot::channel();
    let mut sender = Some(sender);
    POOL.run(move || {
        // The caller can have timed out while earlier lookups held every thread.
        if let Some(sender) = sender.take().filter(|it| !it.is_closed()) {
            drop(sender.send(blocking::run(|| host.to_socket_addrs().map(Iterator::collect))));
        }
        ControlFlow::Break(())
    });
    addresses.await.map_err(io::Error::other)?
}
