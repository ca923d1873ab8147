use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use alluvium_zerocopy_net::{FileSlice, Response, SocketSender};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let path = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    File::create_new(&path)?.write_all(b"records")?;

    // `slice` also accepts the `SegmentSlice` that `Log::read_range` or a segment returns.
    let records = FileSlice::new(Arc::new(File::open(&path)?), 0, 7);
    let mut response = Response::new().bytes("header ").slice(records);

    // Use one sender per TCP or Unix socket.
    let (socket, mut client) = UnixStream::pair()?;
    SocketSender::new().send(&socket, &mut response)?;

    let mut received = [0; 14];
    client.read_exact(&mut received)?;
    assert_eq!(&received, b"header records");
    Ok(std::fs::remove_file(path)?)
}
