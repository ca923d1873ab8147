//! The two brokers, each started on an empty directory.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use xtask::workspace;
use xtask_rig::broker::Server;
use xtask_rig::kafka::{Broker, Kafka};

/// The broker under test.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side<'a> {
    Ours,
    Kafka,
    /// Another build of the broker.
    Baseline(&'a Path),
}

impl Side<'_> {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::Kafka => "Kafka",
            Self::Baseline(_) => "baseline",
        }
    }
}

/// The broker binaries and their scratch directory.
#[derive(Debug)]
pub(crate) struct Harness {
    pub(super) kafka: Kafka,
    binary: PathBuf,
    scratch: PathBuf,
}

/// A running broker. Dropping it kills the process and deletes its data.
#[derive(Debug)]
pub(crate) struct Running {
    // Dropped in this order.
    process: Process,
    _data: Data,
}

/// A directory that is deleted on drop.
#[derive(Debug)]
struct Data(PathBuf);

#[derive(Debug)]
enum Process {
    Ours(Server),
    Kafka(Broker),
}

impl Harness {
    /// Builds the broker and finds Kafka's jars.
    pub(crate) fn ready(profile: &str) -> Result<Self> {
        let kafka = Kafka::ready()?;
        let binary = workspace::build_with(profile, "alluvium-broker")?;
        Ok(Self { kafka, binary, scratch: workspace::scratch().join("clients-bench") })
    }

    /// Starts a broker and also returns the milliseconds until its first response.
    pub(crate) fn start(&self, side: Side<'_>) -> Result<(Running, f64)> {
        let dir = self.scratch.join(side.name());
        workspace::empty_dir(&dir)?;
        let (data, log) = (dir.join("data"), dir.join("log"));
        let (ours, now) = (|binary| Server::start(binary, &data, &log), Instant::now());
        let (process, began) = match side {
            Side::Baseline(binary) => (Process::Ours(ours(binary)?), now),
            Side::Ours => (Process::Ours(ours(&self.binary)?), now),
            Side::Kafka => {
                let (broker, began) = Broker::spawn_as_shipped(&self.kafka, &data, &log)?;
                (Process::Kafka(broker), began)
            }
        };
        let running = Running { process, _data: Data(dir) };
        wait_for_answer(&running.bootstrap())?;
        Ok((running, began.elapsed().as_secs_f64() * 1e3))
    }
}

impl Running {
    /// Returns the bootstrap address.
    pub(crate) fn bootstrap(&self) -> String {
        match &self.process {
            Process::Ours(server) => server.bootstrap(),
            Process::Kafka(broker) => broker.bootstrap(),
        }
    }

    /// Returns the process ID.
    pub(crate) fn pid(&self) -> u32 {
        match &self.process {
            Process::Ours(server) => server.pid(),
            Process::Kafka(broker) => broker.pid(),
        }
    }
}

impl Drop for Data {
    fn drop(&mut self) {
        // Discard dirty pages, so that their writeback does not slow the next broker.
        let _deleted = fs::remove_dir_all(&self.0);
    }
}

/// Retries `ApiVersions` until the broker responds.
fn wait_for_answer(bootstrap: &str) -> Result<()> {
    let deadline = Instant::now() + Duration::from_mins(2);
    while Instant::now() < deadline {
        if TcpStream::connect(bootstrap).is_ok_and(|socket| ask_versions(&socket).is_ok()) {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(1));
    }
    bail!("{bootstrap} did not respond")
}

/// Sends one `ApiVersions` request and reads the response.
pub(super) fn ask_versions(mut socket: &TcpStream) -> Result<()> {
    socket.write_all(&ASK_VERSIONS).context("cannot send the request")?;
    let mut length = [0; 4];
    socket.read_exact(&mut length).context("no response")?;
    let mut rest = vec![0; usize::try_from(u32::from_be_bytes(length))?];
    socket.read_exact(&mut rest).context("truncated response")
}

/// `ApiVersions` in its version 0, without a client id.
const ASK_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
