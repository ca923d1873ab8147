//! A TCP relay that gives clients a stable address across broker restarts.

use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread;

use anyhow::{Context, Result};

/// Forwards connections to the broker's current port, or closes them if there is none.
#[derive(Debug)]
pub struct Relay {
    port: u16,
    target: Arc<AtomicU16>,
    closed: Arc<AtomicBool>,
}

impl Relay {
    /// Listens on a free port.
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").context("no free port")?;
        let port = listener.local_addr().context("no port")?.port();
        let target = Arc::new(AtomicU16::new(0));
        let closed = Arc::new(AtomicBool::new(false));
        let relay = Self { port, target: Arc::clone(&target), closed: Arc::clone(&closed) };
        thread::spawn(move || {
            for client in listener.incoming() {
                if closed.load(Ordering::Acquire) {
                    break;
                }
                if let (Ok(client), port @ 1..) = (client, target.load(Ordering::Acquire)) {
                    // If the broker has just exited, the client retries.
                    let _refused = forward(client, port);
                }
            }
        });
        Ok(relay)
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

impl Drop for Relay {
    fn drop(&mut self) {
        self.closed.store(true, Ordering::Release);
        // Wakes the listener so that it sees the flag.
        let _woken = TcpStream::connect(("127.0.0.1", self.port));
    }
}

fn forward(client: TcpStream, port: u16) -> io::Result<()> {
    let broker = TcpStream::connect(("127.0.0.1", port))?;
    for stream in [&client, &broker] {
        stream.set_nodelay(true)?;
    }
    let (to_broker, to_client) = (broker.try_clone()?, client.try_clone()?);
    thread::spawn(move || pump(client, to_broker));
    thread::spawn(move || pump(broker, to_client));
    Ok(())
}

/// Copies until either side closes, then closes both.
fn pump(mut from: TcpStream, mut to: TcpStream) {
    let _ended = io::copy(&mut from, &mut to);
    for stream in [from, to] {
        let _gone = stream.shutdown(Shutdown::Both);
    }
}
