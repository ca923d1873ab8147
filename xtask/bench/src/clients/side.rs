//! The two brokers, each started on an empty directory.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Result;
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::kafka::Kafka;
use xtask_rig::wait::every;
use xtask_rig::wire::{read_frame, request};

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
    pub(crate) broker: Broker,
    data: Data,
}

/// A directory that is deleted on drop.
#[derive(Debug)]
struct Data(PathBuf);

impl Harness {
    /// Builds the broker and finds Kafka's jars.
    pub(crate) fn ready(profile: &str) -> Result<Self> {
        let kafka = Kafka::ready()?;
        let binary = workspace::build_with(profile, "alluvium-broker")?;
        Ok(Self { kafka, binary, scratch: workspace::scratch().join("clients-bench") })
    }

    /// Starts a broker and also returns the milliseconds until its first response.
    pub(crate) fn start(&self, side: Side<'_>) -> Result<(Running, f64)> {
        self.start_in(&self.scratch, side)
    }

    /// Like [`start`](Self::start), in a new directory below `parent`.
    pub(crate) fn start_in(&self, parent: &Path, side: Side<'_>) -> Result<(Running, f64)> {
        self.spawn(parent, side, None, &[])
    }

    /// Like [`start`](Self::start), with a second entry in `log.dirs`.
    #[cfg(target_os = "linux")]
    pub(crate) fn start_with_disk(&self, side: Side<'_>, second: &Path) -> Result<Running> {
        Ok(self.spawn(&self.scratch, side, Some(second), &[])?.0)
    }

    /// Like [`start_in`](Self::start_in), with `KEY=VALUE` settings.
    #[cfg(target_os = "linux")]
    pub(crate) fn start_configured(
        &self,
        parent: &Path,
        side: Side<'_>,
        settings: &[&str],
    ) -> Result<Running> {
        Ok(self.spawn(parent, side, None, settings)?.0)
    }

    fn spawn(
        &self,
        parent: &Path,
        side: Side<'_>,
        second: Option<&Path>,
        settings: &[&str],
    ) -> Result<(Running, f64)> {
        let dir = parent.join(side.name());
        workspace::empty_dir(&dir)?;
        let (mut data, log) = (dir.join("data"), dir.join("log"));
        if let Some(second) = second {
            data = format!("{},{}", data.display(), second.display()).into();
        }
        let now = Instant::now();
        let (broker, began) = match side {
            Side::Baseline(binary) => (Broker::spawn(binary, &data, &log, settings)?, now),
            Side::Ours => (Broker::spawn(&self.binary, &data, &log, settings)?, now),
            Side::Kafka => self.kafka.spawn_as_shipped(&data, &log, settings)?,
        };
        let running = Running { broker, data: Data(dir) };
        every(1, "a response", || ask_versions(&TcpStream::connect(running.broker.bootstrap())?))?;
        Ok((running, began.elapsed().as_secs_f64() * 1e3))
    }
}

impl Running {
    /// Returns the broker's log directory.
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "for a Linux benchmark"))]
    pub(crate) fn log_dir(&self) -> PathBuf {
        self.data.0.join("data")
    }
}

impl Drop for Data {
    fn drop(&mut self) {
        // Discard dirty pages, so that their writeback does not slow the next broker.
        let _deleted = fs::remove_dir_all(&self.0);
    }
}

/// Sends one `ApiVersions` request and reads the response.
pub(super) fn ask_versions(mut socket: &TcpStream) -> Result<()> {
    socket.write_all(&request(18, 0, &[])?)?;
    read_frame(&mut socket, &mut Vec::new())
}
