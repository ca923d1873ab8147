//! A server that appends values durably, and streams them to subscribers.
//!
//! | Request | Response |
//! |---|---|
//! | `A`, a `u32` length, the value | Its `i64` offset |
//! | `T`, an `i64` offset | Each record from there on: its offset, length and value |
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "an example")]

use alluvium_log::{Log, LogConfig, Offset, SimpleRecord};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Result<()> {
    let dir = std::env::args_os().nth(1).ok_or("usage: long-poll DIR")?;
    let config = LogConfig::from_properties([("retention.ms", "-1")])?;
    let log = Log::open(dir, config)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    loop {
        let served = serve(listener.accept().await?.0, log.clone());
        tokio::spawn(async { served.await.unwrap_or_else(|error| eprintln!("{error:?}")) });
    }
}

async fn serve(mut socket: TcpStream, log: Log) -> Result<()> {
    socket.set_nodelay(true)?;
    while let Ok(request) = socket.read_u8().await {
        match request {
            b'A' => {
                let len = Some(socket.read_u32().await?).filter(|len| *len <= 1_000_000);
                let mut value = vec![0; len.ok_or("the value exceeds 1 MB")? as usize];
                socket.read_exact(&mut value).await?;
                let record = SimpleRecord::new().value(&value);
                let offset = log.append_records_async(&[record]).await?.first_offset;
                socket.write_i64(offset.ok_or("no record")?.get()).await?;
            }
            b'T' => return stream(socket, &log).await,
            other => return Err(format!("unknown request {other}").into()),
        }
    }
    Ok(())
}

async fn stream(mut socket: TcpStream, log: &Log) -> Result<()> {
    let mut tail = log.tail_async(Offset::new(socket.read_i64().await?));
    loop {
        let record = tokio::select! {
            record = tail.next() => record.ok_or("the log is closed")??,
            _ = socket.read_u8() => return Ok(()), // The subscriber has left.
        };
        let (offset, value) = (record.offset.get(), record.value.unwrap_or_default());
        let len = u32::try_from(value.len())?;
        socket.write_all(&[&offset.to_be_bytes()[..], &len.to_be_bytes(), &value].concat()).await?;
    }
}
