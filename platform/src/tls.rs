//! Record-level access to a kernel TLS socket. The fallbacks return `Unsupported`.

use std::io;
use std::os::fd::BorrowedFd;

use crate::return_on_linux;

/// Receives decrypted bytes of one content type. Returns that type and the number of bytes, or
/// `None` at the end of the TCP stream.
///
/// # Errors
///
/// Returns the error from `recvmsg`, which is `EBADMSG` if a record fails authentication.
pub fn receive(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<Option<(u8, usize)>> {
    return_on_linux!(crate::sys::tls::receive(socket, buffer));
    Err(io::ErrorKind::Unsupported.into())
}

/// Sends a short alert or handshake record on a non-blocking socket.
///
/// A nearly full socket accepts a record but holds it outside the TCP queue, where a shutdown
/// discards it. This function therefore sends only if `poll` reports free space.
///
/// # Errors
///
/// Returns `WouldBlock` if nothing was sent, or the error from `poll` or `sendmsg`.
pub fn send_control(socket: BorrowedFd<'_>, content_type: u8, payload: &[u8]) -> io::Result<()> {
    return_on_linux!({
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let sockets = &mut [PollFd::new(&socket, PollFlags::OUT)];
        if rustix::io::retry_on_intr(|| poll(sockets, Some(&Timespec::default())))? == 0 {
            Err(io::ErrorKind::WouldBlock.into())
        } else if crate::sys::tls::send(socket, content_type, payload)? < payload.len() {
            Err(io::ErrorKind::WriteZero.into())
        } else {
            Ok(())
        }
    });
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the number of records encrypted with the current send key.
///
/// `crypto_info_len` is the size of the struct that installed the key.
///
/// # Errors
///
/// Returns the error from `getsockopt`, or `InvalidInput` for an impossible size.
pub fn sent_records(socket: BorrowedFd<'_>, crypto_info_len: usize) -> io::Result<u64> {
    return_on_linux!({
        let mut info = [0; 64];
        let info = info.get_mut(..crypto_info_len).ok_or(io::ErrorKind::InvalidInput)?;
        crate::sys::tls::send_state(socket, info)?;
        // Every `tls12_crypto_info_*` ends with the record sequence number.
        Ok(u64::from_be_bytes(*info.last_chunk().ok_or(io::ErrorKind::InvalidInput)?))
    });
    Err(io::ErrorKind::Unsupported.into())
}
