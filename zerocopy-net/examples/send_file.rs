//! Sends a shared header and part of a file over a socket.

use std::io::{self, Write};
use std::os::unix::net::UnixStream;

use alluvium_zerocopy_net::{FileSlice, Response, SocketSender};
use bytes::Bytes;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut file = tempfile::tempfile()?;
    file.write_all(b"old records, new records")?;
    assert!(FileSlice::of(&file, 13..100).is_err());

    let header = Bytes::from_static(b"found: ");
    let mut response = Response::new().shared(header).slice(FileSlice::of(&file, 13..)?);
    let (socket, client) = UnixStream::pair()?;
    SocketSender::new().send(&socket, &mut response)?;
    drop(socket);
    assert_eq!(io::read_to_string(client)?, "found: new records");
    Ok(())
}
