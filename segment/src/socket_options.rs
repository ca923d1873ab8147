//! Kernel TLS socket options. They fail with `Unsupported` on systems other than Linux.

use std::io;
use std::os::fd::AsFd;

use alluvium_platform::socket::{enable_tls, set_tls_option};

/// Options of level `SOL_TLS`, from `linux/tls.h`.
const TLS_TX: i32 = 1;
const TLS_RX: i32 = 2;

/// The direction that a set of TLS keys applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsDirection {
    /// Encrypt outgoing data.
    Send,
    /// Decrypt incoming data.
    Receive,
}

/// Enables kernel TLS on a connected TCP socket. Data passes unchanged until [`set_tls_keys`].
///
/// # Errors
///
/// Returns the error from `setsockopt`, which is `NotFound` if the kernel lacks TLS support.
pub fn use_tls(socket: impl AsFd) -> io::Result<()> {
    enable_tls(socket.as_fd())
}

/// Installs the keys for one direction, given as a `tls12_crypto_info_*` from `linux/tls.h`.
///
/// # Errors
///
/// Returns the error from `setsockopt`.
pub fn set_tls_keys(
    socket: impl AsFd,
    direction: TlsDirection,
    crypto_info: &[u8],
) -> io::Result<()> {
    let option = match direction {
        TlsDirection::Send => TLS_TX,
        TlsDirection::Receive => TLS_RX,
    };
    set_tls_option(socket.as_fd(), option, crypto_info)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_socket_that_is_not_tcp_takes_neither_tls_nor_keys() {
        let (socket, _peer) = UnixStream::pair().unwrap();
        use_tls(&socket).unwrap_err();
        set_tls_keys(&socket, TlsDirection::Send, &[0; 40]).unwrap_err();
    }
}
