//! The parts of a TCP proxy on loopback.

use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::thread;

/// Handles each connection on its own thread until this process exits. Returns the port.
pub fn serve<T: Send + 'static>(
    handle: impl Fn(TcpStream) -> T + Clone + Send + 'static,
) -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let handle = handle.clone();
            thread::spawn(move || handle(client));
        }
    });
    Ok(port)
}

/// Connects to `port` and runs `copy` in both directions. Either end closes both connections.
pub fn forward<T>(
    client: &TcpStream,
    port: u16,
    copy: impl Fn(&TcpStream, &TcpStream) -> io::Result<T> + Sync,
) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    let pump = |from: &TcpStream, to: &TcpStream| {
        // An error is the normal end of a connection to a killed process.
        let _ended = to.set_nodelay(true).and_then(|()| copy(from, to));
        let _closed = [from, to].map(|stream| stream.shutdown(Shutdown::Both));
    };
    thread::scope(|scope| {
        scope.spawn(|| pump(&server, client));
        pump(client, &server);
    });
    Ok(())
}
