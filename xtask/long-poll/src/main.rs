//! A server that appends values durably, and answers long polls with `sendfile`.
//!
//! Numbers are big-endian. An error closes the connection.
//!
//! | Request | Response |
//! |---|---|
//! | `A`, a `u32` length, the value | Its `i64` offset |
//! | `F`, an `i64` offset, a `u32` wait in ms | A `u32` length, record batches |
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "an example")]

use std::time::Duration;

use alluvium_log::tasks::Lane;
use alluvium_log::{
    BatchBuilder, BatchSettings, Copies, Isolation, LeaderRequest, Log, Offset, SimpleRecord,
};
use alluvium_zerocopy_net::{Response, SocketSender};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout_at};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const MAX_BYTES: u32 = 1_000_000;

#[tokio::main]
async fn main() -> Result<()> {
    let dir = std::env::args_os().nth(1).ok_or("usage: long-poll DIR")?;
    let log = Log::options().copies(Copies::Sole).open(dir)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    loop {
        let ((socket, peer), log) = (listener.accept().await?, log.clone());
        tokio::spawn(async move {
            serve(socket, log).await.unwrap_or_else(|error| eprintln!("{peer}: {error}"));
        });
    }
}

async fn serve(mut socket: TcpStream, log: Log) -> Result<()> {
    socket.set_nodelay(true)?;
    let mut sender = SocketSender::new();
    while let Ok(request) = socket.read_u8().await {
        let mut response = match request {
            b'A' => {
                let len = socket.read_u32().await?;
                if len > MAX_BYTES {
                    return Err(format!("a value of {len} bytes exceeds {MAX_BYTES}").into());
                }
                let mut value = vec![0; len as usize];
                socket.read_exact(&mut value).await?;
                append(&log, &value).await?
            }
            b'F' => {
                let offset = Offset::new(socket.read_i64().await?);
                let wait = Duration::from_millis(socket.read_u32().await?.into());
                poll(&log, offset, wait).await?
            }
            other => return Err(format!("unknown request {other}").into()),
        };
        sender.send_async(&socket, &mut response).await?;
    }
    Ok(())
}

async fn append(log: &Log, value: &[u8]) -> Result<Response> {
    let mut batch = BatchBuilder::new(BatchSettings::default());
    batch.append(&SimpleRecord::new().timestamp(log.now()).value(value))?;
    let request = LeaderRequest::new(log.latest_epoch().unwrap_or_default());
    let appended = log.append_as_leader_async(batch.finish()?.to_vec(), request);
    let offset = appended.await?.last_offset.ok_or("empty")?;
    // Concurrent callers share the sync, and consumers see only durable records.
    let durable = log.commit_through_async(offset).await?;
    log.unblock(Lane::Append, move |log| log.increment_high_watermark(durable)).await?;
    Ok(Response::new().bytes(offset.get().to_be_bytes()))
}

async fn poll(log: &Log, offset: Offset, wait: Duration) -> Result<Response> {
    let (deadline, mut seen) = (Instant::now() + wait, log.version());
    while (log.high_watermark()..=log.log_end_offset()).contains(&offset)
        && timeout_at(deadline, log.changed(seen)).await.is_ok()
    {
        seen = log.version();
    }
    log.unblock(Lane::Read, move |log| read(log, offset)).await
}

fn read(log: &Log, offset: Offset) -> Result<Response> {
    let fetched = log.read(offset, MAX_BYTES, Isolation::HighWatermark, true)?;
    let Some(mut slice) = fetched.slice else { return Ok(Response::new().bytes([0; 4])) };
    slice.trim_incomplete_batch()?;
    Ok(Response::new().bytes(slice.len().to_be_bytes()).slice(slice))
}
