//! Safe wrappers for the control messages and socket options of level `SOL_TLS`.

use std::io;
use std::mem::{offset_of, zeroed};
use std::os::fd::{AsRawFd, BorrowedFd};

/// A control message that holds a record's content type.
#[repr(C)]
struct RecordType {
    header: libc::cmsghdr,
    content_type: u8,
}

// SAFETY: `CMSG_LEN` only does arithmetic.
const MESSAGE_LEN: libc::c_uint = unsafe { libc::CMSG_LEN(1) };
const _: () = assert!(offset_of!(RecordType, content_type) + 1 == MESSAGE_LEN as usize);

impl RecordType {
    const fn new(content_type: u8) -> Self {
        // SAFETY: `cmsghdr` holds only integers.
        Self { header: unsafe { zeroed() }, content_type }
    }

    /// Returns a message header that points to `data` and to this control message.
    const fn message(&mut self, data: &mut libc::iovec) -> libc::msghdr {
        // SAFETY: `msghdr` holds only integers and raw pointers.
        let mut message: libc::msghdr = unsafe { zeroed() };
        message.msg_iov = data;
        message.msg_iovlen = 1;
        message.msg_control = std::ptr::from_mut(self).cast();
        message.msg_controllen = MESSAGE_LEN as _;
        message
    }
}

pub(crate) fn receive(
    socket: BorrowedFd<'_>,
    buffer: &mut [u8],
) -> io::Result<Option<(u8, usize)>> {
    let mut data = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    let mut control = RecordType::new(0);
    let mut message = control.message(&mut data);
    // SAFETY: `message` points to `data`, `buffer` and `control`, which outlive the call, have at
    // least the stated lengths and may hold any bits.
    let len = byte_count(unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0) })?;
    match (control.header.cmsg_level, control.header.cmsg_type) {
        (libc::SOL_TLS, libc::TLS_GET_RECORD_TYPE) => Ok(Some((control.content_type, len))),
        _ if len == 0 => Ok(None),
        _ => Err(io::Error::other("the kernel returned data without a TLS content type")),
    }
}

pub(crate) fn send(socket: BorrowedFd<'_>, content_type: u8, payload: &[u8]) -> io::Result<usize> {
    let iov_base = payload.as_ptr().cast_mut().cast();
    let mut data = libc::iovec { iov_base, iov_len: payload.len() };
    let mut control = RecordType::new(content_type);
    control.header.cmsg_len = MESSAGE_LEN as _;
    control.header.cmsg_level = libc::SOL_TLS;
    control.header.cmsg_type = libc::TLS_SET_RECORD_TYPE;
    let message = control.message(&mut data);
    // SAFETY: `message` points to `data`, `payload` and `control`, which outlive the call and have
    // at least the stated lengths. The kernel only reads them.
    byte_count(unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const message, libc::MSG_NOSIGNAL) })
}

/// Reads the current `tls12_crypto_info_*` of the send direction.
pub(crate) fn send_state(socket: BorrowedFd<'_>, info: &mut [u8]) -> io::Result<()> {
    let mut len = libc::socklen_t::try_from(info.len()).map_err(io::Error::other)?;
    let (socket, info) = (socket.as_raw_fd(), info.as_mut_ptr().cast());
    // SAFETY: the kernel writes at most `len` bytes to `info`, and both outlive the call.
    let status =
        unsafe { libc::getsockopt(socket, libc::SOL_TLS, libc::TLS_TX, info, &raw mut len) };
    if status < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn byte_count(status: isize) -> io::Result<usize> {
    usize::try_from(status).map_err(|_negative| io::Error::last_os_error())
}
