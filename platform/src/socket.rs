//! Zero-copy sends, packet coalescing and kernel TLS.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};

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

/// Enables kernel TLS on a connected TCP socket. Data passes unchanged until [`set_tls_keys`].
///
/// # Errors
///
/// Returns the error from `setsockopt`, which is `NotFound` if the kernel lacks TLS support. The
/// fallback returns `Unsupported`.
pub fn enable_tls(socket: impl AsFd) -> io::Result<()> {
    return_on_linux!({
        crate::sys::set_socket_option(socket.as_fd(), libc::IPPROTO_TCP, libc::TCP_ULP, b"tls")
    });
    Err(io::ErrorKind::Unsupported.into())
}

/// The direction that a set of TLS keys applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsDirection {
    /// Encrypt outgoing data: `TLS_TX` in `linux/tls.h`.
    Send = 1,
    /// Decrypt incoming data: `TLS_RX`.
    Receive = 2,
}

/// Installs the keys for one direction, given as a `tls12_crypto_info_*` from `linux/tls.h`.
///
/// # Errors
///
/// Returns the error from `setsockopt`. The fallback returns `Unsupported`.
pub fn set_tls_keys(socket: impl AsFd, direction: TlsDirection, info: &[u8]) -> io::Result<()> {
    return_on_linux!({
        crate::sys::set_socket_option(socket.as_fd(), libc::SOL_TLS, direction as i32, info)
    });
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_socket_that_is_not_tcp_takes_neither_tls_nor_keys() {
        let (socket, _peer) = UnixStream::pair().unwrap();
        enable_tls(&socket).unwrap_err();
        set_tls_keys(&socket, TlsDirection::Send, &[0; 40]).unwrap_err();
    }
}
