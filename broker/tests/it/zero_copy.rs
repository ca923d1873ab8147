//! Traces the broker's system calls while a consumer fetches a whole log.
//!
//! The log is 64 MiB by default. `cargo xtask strace` sets `ALLUVIUM_STRACE_MIB` for 1 GiB. The
//! tests print a notice if `strace` is unavailable.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use alluvium_record_format::{Entries, Position};
use tempfile::TempDir;
use testkit::strace::{self, bytes_by_call};

use crate::client::{Client, TestBroker, batch};
use crate::disk::{logged, stderr_lines};

/// Records per batch and bytes per value, for batches of nearly 1 MiB.
const RECORDS: usize = 64;
const VALUE_BYTES: usize = 16_000;

#[test]
fn a_plaintext_fetch_uses_sendfile() {
    let Some(traced) = Traced::start(&[]) else { return };
    let socket = TcpStream::connect(traced.addr).unwrap();
    let received = fetch_all(socket);
    let moved = traced.stop();
    println!("{received} bytes of records, moved by call: {moved:?}");
    assert!(moved["sendfile"] * 100 >= received * 99, "{moved:?} of {received}");
    let copied: u64 = ["sendto", "sendmsg", "write", "writev", "splice", "io_uring_enter"]
        .iter()
        .filter_map(|call| moved.get(*call))
        .sum();
    assert!(copied * 100 <= received, "{moved:?} of {received}");
}

#[test]
fn a_tls_fetch_copies_unless_the_kernel_encrypts() {
    let folder = tempfile::tempdir().unwrap();
    let certificate = crate::tls::Certificate::new(folder.path());
    let [cert, key] = certificate.files.each_ref().map(|file| file.to_str().unwrap());
    let Some(traced) = Traced::start(&["--tls-cert", cert, "--tls-key", key]) else { return };
    let kernel_encrypts = crate::tls::kernel_key_updates() == Some(true);
    let received = fetch_all(certificate.connect(traced.addr));
    let moved = traced.stop();
    println!("{received} bytes of records over TLS, moved by call: {moved:?}");
    let by = if kernel_encrypts { "sendfile" } else { "pread64" };
    assert!(moved[by] * 100 >= received * 99, "{moved:?} of {received}");
    assert_eq!(moved.contains_key("sendfile"), kernel_encrypts, "{moved:?}");
}

/// A broker under `strace` with a topic full of records.
struct Traced {
    addr: SocketAddr,
    strace: Child,
    folder: TempDir,
}

impl Traced {
    /// Fills a log and starts the broker on it. Returns `None` if `strace` is unavailable.
    fn start(flags: &[&str]) -> Option<Self> {
        strace::is_available().then_some(())?;
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let data = folder.path().join("data");
        fill(&data);
        let mut strace = Command::new("strace")
            .args(["-f", "-y", "-e"])
            .arg(concat!(
                "trace=sendfile,read,pread64,preadv2,write,writev,",
                "sendto,sendmsg,splice,io_uring_enter"
            ))
            .arg("-o")
            .arg(folder.path().join("trace"))
            .arg(env!("CARGO_BIN_EXE_alluvium-broker"))
            .args(["--listen", "127.0.0.1:0", "--data"])
            .arg(&data)
            .args(flags)
            .env_remove("RUST_LOG")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = stderr_lines(&mut strace);
        let addr = logged(&mut lines, "listening=");
        // Discard further log output so that the broker never blocks on the pipe.
        std::thread::spawn(move || lines.for_each(drop));
        Some(Self { addr, strace, folder })
    }

    /// Stops the broker and returns the bytes transferred by each system call.
    fn stop(mut self) -> BTreeMap<String, u64> {
        let path = self.folder.path().join("trace");
        let first = fs::read_to_string(&path).unwrap();
        let pid = first.split(' ').next().unwrap();
        assert!(Command::new("kill").args(["-TERM", pid]).status().unwrap().success());
        assert!(self.strace.wait().unwrap().success());
        bytes_by_call(&fs::read_to_string(&path).unwrap())
    }
}

/// Writes a log, and evicts its second half from the page cache.
fn fill(data: &Path) {
    let mib = env::var("ALLUVIUM_STRACE_MIB").map_or(64, |mib| mib.parse::<u32>().unwrap());
    fs::create_dir(data).unwrap();
    let broker = TestBroker::start(data);
    let mut client = broker.client();
    client.create("t", 1);
    let value = "v".repeat(VALUE_BYTES);
    let records = batch(&[&*value; RECORDS]);
    for _ in 0..mib {
        assert_eq!(client.produce("t", records.clone()).error_code, 0);
    }
    drop(client);
    assert!(broker.stop());
    let log = fs::File::open(data.join("t-0/00000000000000000000.log")).unwrap();
    let len = log.metadata().unwrap().len();
    alluvium_segment::page_cache::drop_pages(&log, &(len / 2..len)).unwrap();
}

/// Fetches the whole log and returns the number of record bytes received.
fn fetch_all(stream: impl Read + Write) -> u64 {
    let mut client = Client::over(stream);
    let mut received = 0;
    let mut next = 0;
    loop {
        let read = client.fetch("t", next);
        assert_eq!(read.error_code, 0);
        let records = read.records.unwrap_or_default();
        if records.is_empty() {
            return received;
        }
        received += u64::try_from(records.len()).unwrap();
        let complete = Entries::new(&records, Position::new(0)).map_while(Result::ok);
        next += i64::try_from(complete.count() * RECORDS).unwrap();
    }
}
