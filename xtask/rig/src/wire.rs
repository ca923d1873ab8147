//! Frames Kafka requests and responses on a blocking socket.

use std::io::{BufReader, Read};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result};

/// Opens a connection with a read timeout.
pub fn connect(address: &str) -> Result<BufReader<TcpStream>> {
    let socket = TcpStream::connect(address)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(Duration::from_mins(1)))?;
    Ok(BufReader::new(socket))
}

/// Frames a request with a version 1 header.
pub fn request(key: u16, version: u8, fields: &[&[u8]]) -> Result<Vec<u8>> {
    let [high, low] = key.to_be_bytes();
    let (header, body) = ([high, low, 0, version, 0, 0, 0, 1, 0, 1, b'b'], fields.concat());
    Ok([&u32::try_from(header.len() + body.len())?.to_be_bytes()[..], &header, &body].concat())
}

/// Reads one size-prefixed frame.
pub fn read_frame(socket: &mut impl Read, frame: &mut Vec<u8>) -> Result<()> {
    let mut size = [0; 4];
    socket.read_exact(&mut size)?;
    frame.resize(u32::from_be_bytes(size).try_into()?, 0);
    Ok(socket.read_exact(frame)?)
}

/// Returns the `N` bytes at a position.
pub fn field<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N]> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).copied().context("the frame is too short")
}
