//! Copies a log over a socket, with `sendfile`.

use std::ops::Bound;

use alluvium_log::tasks::Lane;
use alluvium_log::{LeaderEpoch, Log, Offset, SimpleRecord};
use alluvium_zerocopy_net::{Response, SocketSender};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Result<()> {
    let disk = tempfile::tempdir()?;
    let log = Log::options().open(disk.path().join("orders-0"))?;
    let copy = Log::options().open(disk.path().join("backup-0"))?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let socket = TcpStream::connect(listener.local_addr()?).await?;

    log.append_records_async(&[SimpleRecord::new().value(b"placed")]).await?;
    let mut copied = copy.tail_from_start_async();
    tokio::select! {
        ended = send(listener.accept().await?.0, &log) => ended?,
        ended = follow(socket, &copy) => ended?,
        record = copied.next() => assert_eq!(record.ok_or("closed")??.offset.get(), 0),
    }
    Ok(())
}

/// Answers each offset with a length and the next batches, once there are any.
async fn send(mut socket: TcpStream, log: &Log) -> Result<()> {
    let mut sender = SocketSender::new();
    loop {
        // An empty copy starts wherever the log starts.
        let from = match socket.read_i64().await? {
            0 => Bound::Unbounded,
            end => Bound::Included(Offset::new(end)),
        };
        let slice = loop {
            let seen = log.version();
            let read = move |log: &Log| log.read_piece((from, Bound::Unbounded), 1 << 20);
            if let Some(piece) = log.unblock(Lane::Read, read).await? {
                break piece.slice;
            }
            tokio::select! {
                _ = log.changed(seen) => {}
                _ = socket.read_u8() => return Ok(()), // The follower has left.
            }
        };
        let mut response = Response::new().bytes(slice.len().to_be_bytes()).slice(slice);
        sender.send_async(&socket, &mut response).await?;
    }
}

/// Appends whatever follows the end of the copy.
async fn follow(mut socket: TcpStream, copy: &Log) -> Result<()> {
    // This lane is for calls that sync. It runs them in order, also after a cancelled one.
    let mut end = copy.unblock(Lane::Commit, Log::log_end_offset).await;
    loop {
        socket.write_i64(end.get()).await?;
        let mut batches = vec![0; socket.read_u32().await? as usize];
        socket.read_exact(&mut batches).await?;
        let append = move |copy: &Log| -> Result<Offset> {
            copy.append_as_follower(&batches, LeaderEpoch::MAX)?;
            Ok(copy.log_end_offset())
        };
        end = copy.unblock(Lane::Commit, append).await?;
    }
}
