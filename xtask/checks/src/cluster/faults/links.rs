//! Loopback proxies that can break the link between a broker and any other node.
//!
//! Each broker has its own proxies to the controllers. A broker advertises one address to all
//! followers, so that proxy identifies the sender by its client ID.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use xtask_rig::proxy;

/// The behaviour of a broken link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Breakage {
    /// Holds the bytes, and delivers them late when the link heals.
    Stall,
    /// Discards the bytes and closes the connection.
    Close,
}

/// A node's broken links.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) node: i32,
    pub(super) peers: Vec<i32>,
    pub(super) breakage: Breakage,
}

/// The state shared by all proxies. Their listeners last until the process exits.
#[derive(Clone, Debug, Default)]
pub(super) struct Links(Arc<Mutex<Option<Arc<Outage>>>>);

impl Links {
    /// Starts a proxy for a port of node `to`, and returns the proxy's port.
    pub(super) fn proxy(&self, from: Option<i32>, to: i32, port: u16) -> Result<u16> {
        let links = self.clone();
        Ok(proxy::serve(move |client| {
            let from = from.map(OnceLock::from).unwrap_or_default();
            let link = Link { links: links.clone(), from, to };
            proxy::forward(&client, port, |from, to| link.copy(from, to))
        })?)
    }

    /// Starts an outage, or heals all links.
    pub(super) fn set(&self, outage: Option<Outage>) {
        *self.outage() = outage.map(Arc::new);
    }

    fn outage(&self) -> MutexGuard<'_, Option<Arc<Outage>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One proxied connection.
struct Link {
    links: Links,
    from: OnceLock<i32>,
    to: i32,
}

impl Link {
    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let count = from.read(&mut buffer)?;
            if self.from.get().is_none()
                && let Some(node) = fetcher_node(&buffer[..count])
            {
                self.from.get_or_init(|| node);
            }
            while self.breakage() == Some(Breakage::Stall) {
                thread::sleep(Duration::from_millis(20));
            }
            if count == 0 || self.breakage() == Some(Breakage::Close) {
                return Ok(());
            }
            to.write_all(&buffer[..count])?;
        }
    }

    fn breakage(&self) -> Option<Breakage> {
        let outage = self.links.outage().clone()?;
        let from = *self.from.get()?;
        let is_broken = |a, b| a == outage.node && outage.peers.contains(&b);
        (is_broken(from, self.to) || is_broken(self.to, from)).then_some(outage.breakage)
    }
}

/// Returns N if `request` has the client ID `broker-N-fetcher`, with any suffix.
fn fetcher_node(request: &[u8]) -> Option<i32> {
    String::from_utf8_lossy(request)
        .split_once("-fetcher")?
        .0
        .rsplit_once("broker-")?
        .1
        .parse()
        .ok()
}
