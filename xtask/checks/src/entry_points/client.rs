//! A broker process with a client for its one partition.

use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use alluvium_record_format::{BatchBuilder, BatchSettings, Entries, Entry, Position, SimpleRecord};
use anyhow::{Result, bail, ensure};
use tempfile::NamedTempFile;
use xtask::workspace;
use xtask_rig::port::Port;
use xtask_rig::process::Process;
use xtask_rig::wait::within;
use xtask_rig::wire::{self, field};

use super::{Records, TOPIC};

const PRODUCE: u16 = 0;
const FETCH: u16 = 1;
const METADATA: u16 = 3;

/// An array of one topic, without the topic's other fields.
const ONE_TOPIC: &[u8] = b"\0\0\0\x01\0\x06orders";
/// An array of partition 0, without the partition's other fields.
const ONE_PARTITION: &[u8] = &[0, 0, 0, 1, 0, 0, 0, 0];
const BEFORE_ERROR: usize = ONE_TOPIC.len() + ONE_PARTITION.len();

/// Dropping it kills the broker.
pub(crate) struct Client {
    socket: BufReader<TcpStream>,
    _broker: Process,
    _output: NamedTempFile,
}

impl Client {
    /// Starts a broker, which joins the cluster of `controller` if there is one. Waits until it
    /// leads the topic.
    pub(super) fn start(broker: &Path, dir: &Path, controller: Option<&str>) -> Result<Self> {
        let (port, output) = (Port::reserve()?, NamedTempFile::new()?);
        let mut command = workspace::command("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(broker).arg("--data").arg(dir);
        command.args(["--listen", &port.to_string()]);
        if let Some(controller) = controller {
            let quorum = format!("controller.quorum.bootstrap.servers={controller}");
            command.args(["--cluster", "--set", "node.id=1", "--set", &quorum]);
            // The controller fences a broker that is silent for its short session timeout.
            command.args(["--set", "broker.heartbeat.interval.ms=250"]);
        }
        let mut broker = Process::logged(&mut command, output.path())?;
        broker.limit = Duration::from_mins(1);
        broker.wait_for_output(|output| output.contains(" ready "))?;
        let socket = wire::connect(&port.to_string())?;
        let mut client = Self { socket, _broker: broker, _output: output };
        within(Duration::from_secs(30), TOPIC, || {
            client.call(METADATA, 1, &[ONE_TOPIC])?;
            client.fetch().map(drop)
        })?;
        Ok(client)
    }

    /// Appends with `acks=all`, and returns the offset.
    pub(super) fn produce(&mut self, value: &[u8]) -> Result<u64> {
        let mut batch = BatchBuilder::new(BatchSettings::default());
        batch.append(&SimpleRecord::new().value(value))?;
        let batch = batch.finish()?;
        let size = u32::try_from(batch.len())?.to_be_bytes();
        // No transactional ID, and `acks` of -1.
        let head = [0xff; 4];
        let timeout = 30_000_u32.to_be_bytes();
        let body =
            self.call(PRODUCE, 3, &[&head, &timeout, ONE_TOPIC, ONE_PARTITION, &size, batch])?;
        let error = i16::from_be_bytes(field(&body, BEFORE_ERROR)?);
        ensure!(error == 0, "the produce request fails with error {error}");
        Ok(u64::from_be_bytes(field(&body, BEFORE_ERROR + 2)?))
    }

    /// Returns the records. They all fit into one response.
    pub(super) fn fetch_all(&mut self) -> Result<Records> {
        let (bytes, mut records) = (self.fetch()?, Records::new());
        for entry in Entries::new(&bytes, Position::new(0)) {
            let Entry::Batch(batch) = entry? else { bail!("the broker serves a legacy message") };
            let offset = batch.header().base_offset().get().try_into()?;
            for record in batch.records()? {
                records.insert(offset, record?.value().unwrap_or_default().into());
            }
        }
        Ok(records)
    }

    fn fetch(&mut self) -> Result<Vec<u8>> {
        let max = (40_u32 << 20).to_be_bytes();
        // A consumer that does not wait.
        let head: [&[u8]; 4] = [&[0xff; 4], &[0; 8], &max, &[0]];
        let offset = [0; 8];
        let body =
            self.call(FETCH, 4, &[&head.concat(), ONE_TOPIC, ONE_PARTITION, &offset, &max])?;
        // The throttle time comes first.
        let error = i16::from_be_bytes(field(&body, 4 + BEFORE_ERROR)?);
        ensure!(error == 0, "the fetch fails with error {error}");
        // Two offsets, no aborted transactions and the size precede the records.
        Ok(body.get(4 + BEFORE_ERROR + 2 + 24..).unwrap_or_default().to_vec())
    }

    /// Returns the response after its correlation ID.
    fn call(&mut self, key: u16, version: u8, fields: &[&[u8]]) -> Result<Vec<u8>> {
        self.socket.get_mut().write_all(&wire::request(key, version, fields)?)?;
        let mut frame = Vec::new();
        wire::read_frame(&mut self.socket, &mut frame)?;
        Ok(frame.split_off(4))
    }
}
