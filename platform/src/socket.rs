//! Zero-copy sends, packet coalescing and kernel TLS.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;

pub use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};

use crate::return_on_linux;

/// Sends up to `len` bytes of a file without copying, and returns the number sent.
///
/// # Errors
///
/// Returns the error from `sendfile`. The fallback returns `ENOSYS`, and the caller must copy.
pub fn send_file(
    socket: BorrowedFd<'_>,
    file: &File,
    position: u64,
    len: usize,
) -> Result<usize, Errno> {
    return_on_linux!({
        let mut position = position;
        rustix::fs::sendfile(socket, file, Some(&mut position), len)
    });
    Err(Errno::NOSYS)
}

/// Sends buffers and returns the number of bytes sent. `more` hints that further data follows.
///
/// The fallback relies on `SIGPIPE` being ignored, which is the default in Rust programs.
///
/// # Errors
///
/// Returns the error from `sendmsg`.
pub fn send(socket: BorrowedFd<'_>, buffers: &[IoSlice<'_>], more: bool) -> Result<usize, Errno> {
    let control = &mut SendAncillaryBuffer::default();
    return_on_linux!({
        let mut flags = SendFlags::NOSIGNAL;
        flags.set(SendFlags::MORE, more);
        sendmsg(socket, buffers, control, flags)
    });
    sendmsg(socket, buffers, control, SendFlags::empty())
}

/// Sets `TCP_CORK`, which holds back partial packets.
///
/// # Errors
///
/// Returns the error from `setsockopt`. The fallback returns `Unsupported`.
pub fn set_cork(socket: BorrowedFd<'_>, corked: bool) -> io::Result<()> {
    return_on_linux!(Ok(rustix::net::sockopt::set_tcp_cork(socket, corked)?));
    Err(io::ErrorKind::Unsupported.into())
}

/// Enables kernel TLS on a connected TCP socket.
///
/// # Errors
///
/// Returns the error from `setsockopt`. The fallback returns `Unsupported`.
pub fn enable_tls(socket: BorrowedFd<'_>) -> io::Result<()> {
    return_on_linux!({
        crate::sys::set_socket_option(socket, libc::IPPROTO_TCP, libc::TCP_ULP, b"tls")
    });
    Err(io::ErrorKind::Unsupported.into())
}

/// Sets a socket option of level `SOL_TLS`.
///
/// # Errors
///
/// Returns the error from `setsockopt`. The fallback returns `Unsupported`.
pub fn set_tls_option(socket: BorrowedFd<'_>, option: i32, value: &[u8]) -> io::Result<()> {
    return_on_linux!(crate::sys::set_socket_option(socket, libc::SOL_TLS, option, value));
    Err(io::ErrorKind::Unsupported.into())
}
