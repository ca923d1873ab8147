//! Writes and reads a directory through a standalone broker. Its retention and compaction are
//! those of a manager, so it gets no such pass.

use std::cell::RefCell;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::path::Path;

use alluvium_cleaner::clean_log;
use alluvium_log_manager::record_format::{ProducerEpoch, ProducerId, Sequence};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{BatchBuilder, BatchSettings, Log, SimpleRecord};
use anyhow::{Context, Result, ensure};
use tempfile::NamedTempFile;
use xtask_rig::broker::Broker;
use xtask_rig::wire::{self, field};

use super::Shutdown;
use super::answers::{self, Answers, FETCH_BYTES, Fetched, Row, STEPS, list, question, rows};
use super::history::{EVENTS, Model, TABLE, Writer, config};

const PRODUCE: u16 = 0;
const FETCH: u16 = 1;
const LIST_OFFSETS: u16 = 2;
const CREATE_TOPICS: u16 = 19;
const INIT_PRODUCER_ID: u16 = 22;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const TIMEOUT: [u8; 4] = 30_000_u32.to_be_bytes();

pub(super) fn write(
    program: &Path,
    dir: &Path,
    model: &mut Model,
    shutdown: Shutdown,
) -> Result<()> {
    let client = Client::start(program, dir)?;
    [EVENTS.0, TABLE.0].into_iter().try_for_each(|it| client.create(it))?;
    client.broker.stop()?;
    // The standalone broker coordinates no transactions.
    for history in [EVENTS, TABLE] {
        let log = Log::options().open(dir.join(format!("{}-0", history.0)))?;
        model.write(history, Writer::Raw(&log), &|| Ok(clean_log(&log).map(drop)?))?;
        log.close()?;
    }
    let client = Client::start(program, dir)?;
    let row = Row::new(client.produce(EVENTS.0)?, Some(b"z"), Some(b"z"));
    model.committed.entry(EVENTS.0).or_default().push(row);
    if shutdown == Shutdown::Closed { client.broker.stop() } else { client.broker.kill() }
}

pub(super) fn ask(program: &Path, dir: &Path, model: &Model, turn: usize) -> Result<Answers> {
    let (client, mut answers) = (&Client::start(program, dir)?, Answers::new());
    let mut questions = Vec::new();
    for topic in [EVENTS.0, TABLE.0] {
        let consume = move |max_bytes| {
            let offsets = client.offset(topic, EARLIEST)?..client.offset(topic, LATEST)?;
            answers::consume(offsets, |start| client.fetch(topic, start, max_bytes))
        };
        questions
            .push(question(format!("{topic} fetch"), move || Ok(list(&consume(FETCH_BYTES)?))));
        questions
            .push(question(format!("{topic} fetch rows"), move || Ok(rows(&consume(1 << 20)?))));
        for (step, time) in STEPS.map(|it| (it, model.time(topic, it))) {
            let look_up = move || Ok(client.offset(topic, time)?.to_string());
            questions.push(question(format!("{topic} time {step}"), look_up));
        }
    }
    answers::ask(questions, turn, &mut answers);
    // A reused producer ID would return the offset of the earlier record.
    // A log that reports a lost tail continues after it, so any later offset is right.
    let last = model.committed[EVENTS.0].last().context("the model has no events")?.offset;
    let is_new = client.produce(EVENTS.0).ok().map(|offset| (offset > last).to_string());
    answers.insert("events append is new".into(), is_new);
    Ok(answers)
}

/// Dropping it kills the broker.
struct Client {
    socket: RefCell<BufReader<TcpStream>>,
    broker: Broker,
    _output: NamedTempFile,
}

impl Client {
    fn start(program: &Path, dir: &Path) -> Result<Self> {
        let output = NamedTempFile::new()?;
        let broker = Broker::start(program, dir, output.path(), &[])?;
        Ok(Self { socket: wire::connect(&broker.bootstrap())?.into(), broker, _output: output })
    }

    fn create(&self, topic: &str) -> Result<()> {
        let keys = config(topic);
        let count = u32::try_from(keys.len())?.to_be_bytes();
        let pairs: Vec<u8> = keys.iter().flat_map(|it| [text(it.0), text(it.1)].concat()).collect();
        // One partition with one replica, and no assignment.
        let shape = [0, 0, 0, 1, 0, 1, 0, 0, 0, 0];
        let fields: [&[u8]; 7] =
            [&[0, 0, 0, 1], &text(topic), &shape, &count, &pairs, &TIMEOUT, &[0]];
        check(&self.call(CREATE_TOPICS, 2, &fields)?, 10 + topic.len()).map(drop)
    }

    /// Appends the first batch of a new producer, and returns its offset.
    fn produce(&self, topic: &str) -> Result<i64> {
        let body = self.call(INIT_PRODUCER_ID, 0, &[&[0xff; 2], &TIMEOUT])?;
        let id = ProducerId::new(i64::from_be_bytes(field(check(&body, 4)?, 0)?));
        let first = Some(Sequence::new(0));
        let mut batch =
            BatchBuilder::new(BatchSettings::default().producer(id, ProducerEpoch::new(0), first));
        let now = SystemClock.now();
        batch.append(&SimpleRecord::new().key(b"z").value(b"z").timestamp(now))?;
        let batch = batch.finish()?;
        let (size, at) = (u32::try_from(batch.len())?.to_be_bytes(), partition(topic));
        // No transactional ID, and `acks` of -1.
        let body = self.call(PRODUCE, 3, &[&[0xff; 4], &TIMEOUT, &at, &size, batch])?;
        Ok(i64::from_be_bytes(field(check(&body, at.len())?, 0)?))
    }

    fn offset(&self, topic: &str, time: i64) -> Result<i64> {
        let at = partition(topic);
        let body = self.call(LIST_OFFSETS, 1, &[&[0xff; 4], &at, &time.to_be_bytes()])?;
        Ok(i64::from_be_bytes(field(check(&body, at.len())?, 8)?))
    }

    fn fetch(&self, topic: &str, start: i64, max_bytes: u32) -> Result<Fetched> {
        let (at, max) = (partition(topic), max_bytes.to_be_bytes());
        // A `read_committed` consumer that does not wait.
        let fields: [&[u8]; 7] = [&[0xff; 4], &[0; 8], &max, &[1], &at, &start.to_be_bytes(), &max];
        let body = self.call(FETCH, 4, &fields)?;
        // The throttle time precedes the partition, and two offsets follow its error.
        let rest = check(&body, 4 + at.len())?;
        let count = usize::try_from(i32::from_be_bytes(field(rest, 16)?)).unwrap_or(0);
        let number = |at: usize| field(rest, 20 + at * 8).map(i64::from_be_bytes);
        let aborted = (0..count).map(|it| Ok((number(2 * it)?, number(2 * it + 1)?)));
        let records = rest.get(24 + 16 * count..).unwrap_or_default();
        Ok((records.into(), aborted.collect::<Result<_>>()?))
    }

    /// Returns the response after its correlation ID.
    fn call(&self, key: u16, version: u8, fields: &[&[u8]]) -> Result<Vec<u8>> {
        let (mut socket, mut frame) = (self.socket.borrow_mut(), Vec::new());
        socket.get_mut().write_all(&wire::request(key, version, fields)?)?;
        wire::read_frame(&mut *socket, &mut frame)?;
        Ok(frame.split_off(4))
    }
}

/// Returns the bytes after the error code at `at`, unless there is an error.
fn check(body: &[u8], at: usize) -> Result<&[u8]> {
    let error = i16::from_be_bytes(field(body, at)?);
    ensure!(error == 0, "the request fails with error {error}");
    body.get(at + 2..).context("the response is too short")
}

/// Returns an array of one topic with partition 0, up to the partition's other fields.
fn partition(topic: &str) -> Vec<u8> {
    [&[0, 0, 0, 1][..], &text(topic), &[0, 0, 0, 1, 0, 0, 0, 0]].concat()
}

fn text(text: &str) -> Vec<u8> {
    let len = u16::try_from(text.len()).expect("a name or a config value is short");
    [&len.to_be_bytes(), text.as_bytes()].concat()
}
