//! Loopback ports that stay reserved while a node is down.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;

use anyhow::{Context, Result};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{self, AddressFamily, SocketType};

/// A system-chosen port. It displays as `127.0.0.1:PORT`.
///
/// The socket is bound but does not listen. Linux therefore assigns the port to no other socket,
/// while a server that sets `SO_REUSEADDR` can listen on it.
#[derive(Debug)]
pub struct Port {
    address: SocketAddrV4,
    _socket: OwnedFd,
}

impl Port {
    /// Reserves a free port.
    pub fn reserve() -> Result<Self> {
        let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
        fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).context("no free port")?;
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        Ok(Self { address: net::getsockname(&socket)?.try_into()?, _socket: socket })
    }

    /// Returns the port number.
    pub const fn number(&self) -> u16 {
        self.address.port()
    }
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(formatter)
    }
}
