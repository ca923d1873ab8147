//! The guide's programs, and its server as a process under a strict seccomp filter.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{fs, thread};

use alluvium_log::{Log, LogError};
use alluvium_log_manager::segment::{SegmentError, platform};
use alluvium_log_manager::{BrokerConfig, LogManager};
use alluvium_record_format::OwnedBatch;

struct Server(Child, String);

impl Server {
    fn start(dir: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_long-poll"));
        testkit::seccomp::sandbox(&mut command);
        let mut child = command.arg(dir).stdout(Stdio::piped()).spawn().unwrap();
        let address = BufReader::new(child.stdout.take().unwrap()).lines().next();
        Self(child, address.unwrap().unwrap())
    }

    fn ask<const N: usize>(&self, request: &[&[u8]]) -> ([u8; N], TcpStream) {
        let (mut socket, mut number) = (TcpStream::connect(&self.1).unwrap(), [0; N]);
        socket.write_all(&request.concat()).and_then(|()| socket.read_exact(&mut number)).unwrap();
        (number, socket)
    }

    fn append(&self, value: u8) -> i64 {
        i64::from_be_bytes(self.ask(&[b"A\0\0\0\x01", &[value]]).0)
    }

    fn fetch(&self, offset: usize, wait_ms: u32) -> Vec<u8> {
        let (len, mut socket) =
            self.ask(&[b"F", &(offset as u64).to_be_bytes(), &wait_ms.to_be_bytes()]);
        let mut bytes = vec![0; u32::from_be_bytes(len) as usize];
        socket.read_exact(&mut bytes).unwrap();
        let mut rest = bytes.into();
        let batches: Vec<_> =
            std::iter::from_fn(|| OwnedBatch::split_from(&mut rest).ok()).collect();
        assert!(rest.is_empty());
        let records = batches.iter().flat_map(|it| it.as_batch().records().unwrap());
        records.map(|it| it.unwrap().value().unwrap()[0]).collect()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

#[test]
fn a_long_poll_sees_each_append_and_so_does_a_fetch_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let process = Server::start(&dir.path().join("log"));
    let (server, mut seen) = (&process, Vec::new());
    assert!(server.fetch(0, 10).is_empty());
    let offsets: Vec<_> = thread::scope(|scope| {
        let writers: Vec<_> = (0..16).map(|it| scope.spawn(move || server.append(it))).collect();
        while seen.len() < 16 {
            let more = server.fetch(seen.len(), 60_000);
            assert!(!more.is_empty());
            seen.extend(more);
        }
        writers.into_iter().map(|it| it.join().unwrap()).collect()
    });
    assert!(seen.iter().map(|it| offsets[usize::from(*it)]).eq(0..16));
    drop(process);
    assert_eq!(Server::start(&dir.path().join("log")).fetch(0, 0), seen);
}

#[test]
fn programs_share_a_parent_directory_but_no_log_and_exclude_a_broker() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name| Log::options().open(dir.path().join(name));
    let broker = || {
        LogManager::start(
            BrokerConfig::builder().log_dirs(vec![dir.path().into()]).build().unwrap(),
        )
    };
    let mut servers = Vec::from(["a-0", "b-0"].map(|it| Server::start(&dir.path().join(it))));
    assert_eq!([servers[0].append(1), servers[1].append(2)], [0, 0]);
    open("c-0").unwrap().close().unwrap();
    let error = open("a-0").unwrap_err();
    if platform::is_portable() {
        // An `flock` does not name the process that holds it.
        assert!(matches!(error, LogError::Segment { source: SegmentError::Busy { .. }, .. }));
    } else {
        assert!(matches!(error, LogError::Lock { .. }));
    }
    while !servers.is_empty() {
        assert!(broker().is_err());
        servers.pop();
    }
    broker().unwrap().stop(None).unwrap();
    // The logs now share the broker's checkpoints.
    let _server = Server::start(&dir.path().join("a-0"));
    assert!(matches!(open("b-0"), Err(LogError::Lock { .. })));
}

#[test]
fn the_guide_shows_each_program_as_it_is_tested() {
    let guides = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guides");
    let guide = fs::read_to_string(guides.join("composition.md")).unwrap();
    let links: Vec<_> = guide
        .split(['(', ')'])
        .filter(|it| it.starts_with("../../") && it.rsplit('.').next() == Some("rs"))
        .collect();
    assert_eq!((links.len(), guide.matches("```rust").count()), (6, 6));
    for link in links {
        let source = fs::read_to_string(guides.join(link)).unwrap();
        assert!(source.lines().count() <= 120 && guide.contains(&source), "{link}");
    }
}
