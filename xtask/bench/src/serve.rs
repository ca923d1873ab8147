//! Sending 1 MiB fetches with `SocketSender`, blocking and on tokio, by wall-clock and CPU time.
//! Baseline: a `sendfile` loop on the same file and socket.
//!
//! The client discards the data with `MSG_TRUNC`, so the sender is the bottleneck. A slice ends
//! when the client acknowledges all of its bytes.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use alluvium_zerocopy_net::{FileSlice, Response, SendPath, SocketSender};
use anyhow::{Result, ensure};
use rustix::fs::sendfile;
use rustix::net::sockopt::set_tcp_cork;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::Interest;
use tokio::runtime::{Builder, Runtime};

use super::Run;
use super::crc_pass::page_aligned;
use super::pair::{Bench, Outcome, Slice, Target};
use super::units::{float, mib};

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("serve-1MiB", blocking),
    ("serve-1MiB-cpu", blocking_processor),
    ("serve-1MiB-tokio", tokio),
    ("serve-1MiB-tokio-cpu", tokio_processor),
    ("serve-tokio-or-block", tokio_or_blocking),
    ("serve-header-pushed", pushed),
    ("serve-corked", corked),
    ("serve-read-write", copied),
    ("serve-read-write-cpu", copied),
];

const MIB: u64 = 1 << 20;

/// Bytes of one fetch.
const FETCH_BYTES: u64 = MIB;

/// The response header that precedes the data.
const HEADER: [u8; 64] = [7; 64];

/// Fetches per slice.
const FETCHES: u64 = 8;

/// Size of the file that is served repeatedly.
const FILE_BYTES: u64 = 64 * MIB;

/// The wall-clock target.
const WALL: Target = Target(0.95);

/// The CPU time target: at most 1.05 times the baseline.
const PROCESSOR: Target = Target(1.0 / 1.05);

/// Measures the blocking sender's wall-clock time.
fn blocking(bench: &Bench, name: &'static str) -> Result<Outcome> {
    measure(bench, name, WALL, blocking_sender, blocking_baseline)
}

/// Measures the blocking sender's CPU time.
fn blocking_processor(bench: &Bench, name: &'static str) -> Result<Outcome> {
    measure(bench, name, PROCESSOR, blocking_sender, blocking_baseline)
}

/// Measures the async sender's wall-clock time.
fn tokio(bench: &Bench, name: &'static str) -> Result<Outcome> {
    measure(bench, name, WALL, async_sender, async_baseline)
}

/// Measures the async sender's CPU time.
fn tokio_processor(bench: &Bench, name: &'static str) -> Result<Outcome> {
    measure(bench, name, PROCESSOR, async_sender, async_baseline)
}

/// Compares the async sender with the blocking baseline.
fn tokio_or_blocking(bench: &Bench, name: &'static str) -> Result<Outcome> {
    measure(bench, name, Target::NONE, async_sender, blocking_baseline)
}

/// Sends the header without `MSG_MORE`, then calls `sendfile`.
fn pushed(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let strategy = |wire: Rc<Wire>| -> Result<SendFn> {
        Ok(Box::new(move |at| bare(&wire, at, SendFlags::empty())))
    };
    measure(bench, name, Target::NONE, strategy, blocking_baseline)
}

/// Sets `TCP_CORK` around the header and `sendfile`.
fn corked(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let strategy = |wire: Rc<Wire>| -> Result<SendFn> {
        Ok(Box::new(move |at| {
            set_tcp_cork(&wire.socket, true)?;
            bare(&wire, at, SendFlags::empty())?;
            Ok(set_tcp_cork(&wire.socket, false)?)
        }))
    };
    measure(bench, name, Target::NONE, strategy, blocking_baseline)
}

/// Copies through a buffer with `pread` and `write`.
fn copied(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let strategy = |wire: Rc<Wire>| -> Result<SendFn> {
        let mut buffer = Vec::new();
        Ok(Box::new(move |at| {
            let buffer = page_aligned(&mut buffer, 128 * 1024);
            send(&wire.socket, &HEADER, SendFlags::MORE)?;
            let mut position = at;
            while position < at + FETCH_BYTES {
                wire.file.read_exact_at(buffer, position)?;
                (&wire.socket).write_all(buffer)?;
                position += u64::try_from(buffer.len())?;
            }
            Ok(())
        }))
    };
    measure(bench, name, Target::NONE, strategy, blocking_baseline)
}

/// Sends the fetch that starts at a file position.
type SendFn = Box<dyn FnMut(u64) -> Result<()>>;

#[expect(clippy::unnecessary_wraps, reason = "shares a signature with fallible strategies")]
fn blocking_sender(wire: Rc<Wire>) -> Result<SendFn> {
    let mut sender = SocketSender::new();
    Ok(Box::new(move |at| {
        sender.send(&wire.socket, &mut response(&wire, at))?;
        ensure!(sender.path() == SendPath::ZeroCopy, "the sender copies");
        Ok(())
    }))
}

fn async_sender(wire: Rc<Wire>) -> Result<SendFn> {
    let (runtime, socket) = register(&wire)?;
    let mut sender = SocketSender::new();
    Ok(Box::new(move |at| {
        wire.socket.set_nonblocking(true)?;
        runtime.block_on(sender.send_async(&socket, &mut response(&wire, at)))?;
        ensure!(sender.path() == SendPath::ZeroCopy, "the sender copies");
        Ok(wire.socket.set_nonblocking(false)?)
    }))
}

/// The async baseline: waits for writability, then calls `sendfile`.
fn async_baseline(wire: Rc<Wire>) -> Result<SendFn> {
    let (runtime, socket) = register(&wire)?;
    Ok(Box::new(move |at| {
        wire.socket.set_nonblocking(true)?;
        runtime.block_on(bare_async(&socket, &wire.file, at))?;
        Ok(wire.socket.set_nonblocking(false)?)
    }))
}

async fn bare_async(socket: &tokio::net::TcpStream, file: &File, at: u64) -> Result<()> {
    when_writable(socket, || Ok(send(socket, &HEADER, SendFlags::MORE)?)).await?;
    let mut position = at;
    while position < at + FETCH_BYTES {
        let left = usize::try_from(at + FETCH_BYTES - position)?;
        let call = || Ok(sendfile(socket, file, Some(&mut position), left)?);
        ensure!(when_writable(socket, call).await? > 0, "short file");
    }
    Ok(())
}

/// Retries a call until it does not return `WouldBlock`.
async fn when_writable(
    socket: &tokio::net::TcpStream,
    mut call: impl FnMut() -> io::Result<usize>,
) -> io::Result<usize> {
    loop {
        socket.writable().await?;
        match socket.try_io(Interest::WRITABLE, &mut call) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            other => return other,
        }
    }
}

/// Clones the socket and registers it with a single-threaded runtime.
fn register(wire: &Wire) -> Result<(Runtime, tokio::net::TcpStream)> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let socket = wire.socket.try_clone()?;
    socket.set_nonblocking(true)?;
    let context = runtime.enter();
    let socket = tokio::net::TcpStream::from_std(socket)?;
    drop(context);
    wire.socket.set_nonblocking(false)?;
    Ok((runtime, socket))
}

fn response(wire: &Wire, at: u64) -> Response {
    let slice = FileSlice::new(Arc::clone(&wire.file), at, FETCH_BYTES);
    Response::new().bytes(HEADER).slice(slice)
}

/// The blocking baseline: a minimal `sendfile` loop.
#[expect(clippy::unnecessary_wraps, reason = "shares a signature with fallible strategies")]
fn blocking_baseline(wire: Rc<Wire>) -> Result<SendFn> {
    Ok(Box::new(move |at| bare(&wire, at, SendFlags::MORE)))
}

fn bare(wire: &Wire, at: u64, flags: SendFlags) -> Result<()> {
    send(&wire.socket, &HEADER, flags)?;
    let mut position = at;
    while position < at + FETCH_BYTES {
        let left = usize::try_from(at + FETCH_BYTES - position)?;
        ensure!(sendfile(&wire.socket, &wire.file, Some(&mut position), left)? > 0, "short file");
    }
    Ok(())
}

fn measure(
    bench: &Bench,
    name: &'static str,
    target: Target,
    ours: impl FnOnce(Rc<Wire>) -> Result<SendFn>,
    baseline: impl FnOnce(Rc<Wire>) -> Result<SendFn>,
) -> Result<Outcome> {
    let wire = Rc::new(Wire::new()?);
    let by_processor = name.ends_with("-cpu");
    let side = |send| Side { wire: Rc::clone(&wire), send, by_processor, next: 0 };
    let mut ours = side(ours(Rc::clone(&wire))?);
    let mut baseline = side(baseline(Rc::clone(&wire))?);
    let work = (mib(FETCHES * FETCH_BYTES), "MiB/s");
    bench.fewer(4).sides(name, work, target, &mut ours, &mut baseline)
}

/// A cached file and a connection to a client that discards its input.
struct Wire {
    file: Arc<File>,
    socket: TcpStream,
}

impl Wire {
    fn new() -> Result<Self> {
        let file = tempfile::tempfile()?;
        let block: Vec<u8> = (0_u8..=255).cycle().take(usize::try_from(MIB)?).collect();
        for index in 0..FILE_BYTES / MIB {
            file.write_all_at(&block, index * MIB)?;
        }
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (socket, _) = listener.accept()?;
        // Ends when the socket is closed.
        let _client = thread::spawn(move || discard_all(&client));
        Ok(Self { file: Arc::new(file), socket })
    }
}

/// Discards incoming data and acknowledges each slice.
fn discard_all(mut client: &TcpStream) -> Result<()> {
    let mut buffer = vec![0; usize::try_from(MIB)?];
    let all = FETCHES * (FETCH_BYTES + u64::try_from(HEADER.len())?);
    loop {
        let mut left = all;
        while left > 0 {
            let len = usize::try_from(left.min(MIB))?;
            let (_, taken) = recv(client, &mut buffer[..len], RecvFlags::TRUNC)?;
            ensure!(taken > 0, "the sender disconnected");
            left -= u64::try_from(taken)?;
        }
        client.write_all(&[1])?;
    }
}

/// A send strategy and the clock that measures it.
struct Side {
    wire: Rc<Wire>,
    send: SendFn,
    by_processor: bool,
    next: u64,
}

impl Slice for Side {
    fn run(&mut self) -> Result<u64> {
        for _ in 0..FETCHES {
            (self.send)(self.next)?;
            self.next = (self.next + FETCH_BYTES) % FILE_BYTES;
        }
        let mut done = [0];
        (&self.wire.socket).read_exact(&mut done)?;
        Ok(u64::from(done[0]))
    }

    fn timed(&mut self) -> Result<(u64, f64)> {
        let (start, used) = (Instant::now(), processor_seconds());
        let figure = self.run()?;
        let wall = start.elapsed().as_secs_f64();
        Ok((figure, if self.by_processor { processor_seconds() - used } else { wall }))
    }
}

/// Returns this thread's CPU time.
pub(super) fn processor_seconds() -> f64 {
    clock_seconds(ClockId::ThreadCPUTime)
}

pub(super) fn clock_seconds(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    float(time.tv_sec * 1_000_000_000 + time.tv_nsec) / 1e9
}
