//! A TCP relay that gives clients a stable address across broker restarts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::Result;

use crate::proxy;

/// Forwards connections to the broker's current port, or closes them if there is none.
#[derive(Debug)]
pub struct Relay {
    port: u16,
    target: Arc<AtomicU16>,
}

impl Relay {
    /// Listens on a free port.
    pub fn start() -> Result<Self> {
        let target = Arc::new(AtomicU16::new(0));
        let current = Arc::clone(&target);
        // If the broker has just exited, the client retries.
        let port = proxy::serve(move |client| match current.load(Ordering::Acquire) {
            0 => Ok(()),
            port => proxy::forward(&client, port, |mut from, mut to| io::copy(&mut from, &mut to)),
        })?;
        Ok(Self { port, target })
    }

    /// Returns the address for clients.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sets the broker's port. Zero means that there is no broker.
    pub fn point_at(&self, port: u16) {
        self.target.store(port, Ordering::Release);
    }
}
