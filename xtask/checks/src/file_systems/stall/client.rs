//! A blocking Kafka client. It sends one request at a time, so each wait belongs to one partition.

use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::{error, fmt};

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::{Codec, CorruptClass, Entries, Entry, Position};
use anyhow::{Context, Result, bail};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use xtask_rig::wire::{connect, field, read_frame, request};

use crate::test_data::{Found, Kind, Writer, stamped_batch, stamped_batch_as};

/// The length of a list with one element.
const ONE: &[u8] = &1_i32.to_be_bytes();
const TIMEOUT_MS: &[u8] = &60_000_i32.to_be_bytes();
const CONSUMER_ID: &[u8] = &(-1_i32).to_be_bytes();
const NULL_STRING: &[u8] = &(-1_i16).to_be_bytes();

/// A broker's answer. The outer `Result` of a call is for a failed connection.
pub(super) type Answer<T> = Result<T, ErrorCode>;

/// A nonzero error code in a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct ErrorCode(i16);

/// The value of `acks` in a Produce request that has a response.
#[derive(Clone, Copy, Debug)]
pub(super) enum Acks {
    Leader = 1,
    All = -1,
}

/// A topic partition.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) topic: String,
    pub(super) index: i32,
}

/// A transactional producer, as its coordinator has initialized it.
pub(super) struct Transaction {
    /// The encoded transactional ID.
    id: Vec<u8>,
    writer: Writer,
}

trait Socket: Read + Write {}

impl<T: Read + Write> Socket for T {}

pub(super) struct Client(Box<dyn Socket>);

impl Client {
    pub(super) fn new(address: &str) -> Result<Self> {
        Ok(Self(Box::new(connect(address)?.into_inner())))
    }

    /// Connects with TLS, and trusts the certificate in the PEM file `authority`.
    pub(super) fn with_tls(address: &str, authority: &Path) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(authority)?)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let session = ClientConnection::new(Arc::new(config), ServerName::try_from("127.0.0.1")?)?;
        Ok(Self(Box::new(StreamOwned::new(session, connect(address)?.into_inner()))))
    }

    /// Creates a topic with one replica and no configs.
    pub(super) fn create_topic(&mut self, topic: &str, partitions: i32) -> Result<()> {
        let count = &partitions.to_be_bytes();
        self.call(19, 2, &[ONE, &string(topic)?, count, &[0, 1], &[0; 8], TIMEOUT_MS, &[0]])
            .map(drop)
    }

    pub(super) fn metadata(&mut self, topic: &str) -> Result<()> {
        self.call(3, 1, &[ONE, &string(topic)?]).map(drop)
    }

    /// Returns the batch's offset.
    pub(super) fn produce(
        &mut self,
        place: &Place,
        acks: Acks,
        batch: &[u8],
    ) -> Result<Answer<i64>> {
        self.send_batch(NULL_STRING, place, acks as i16, batch)?;
        self.receive_offset(place)
    }

    /// Produces with `acks=0`.
    pub(super) fn produce_and_forget(&mut self, place: &Place, batch: &[u8]) -> Result<()> {
        self.send_batch(NULL_STRING, place, 0, batch)
    }

    /// Produces one small record in a transaction, and returns its offset.
    pub(super) fn produce_in(
        &mut self,
        transaction: &Transaction,
        place: &Place,
        stamp: u64,
    ) -> Result<Answer<i64>> {
        let settings = transaction.writer.settings();
        let batch = stamped_batch_as(settings, stamp..stamp + 1, 0, SystemClock.now().get())?;
        self.send_batch(&transaction.id, place, Acks::All as i16, &batch)?;
        self.receive_offset(place)
    }

    /// Returns the first offset at or after `timestamp`, or the high watermark for -1.
    pub(super) fn list_offset(&mut self, place: &Place, timestamp: i64) -> Result<Answer<i64>> {
        let place = place.encode()?;
        let response = self.call(2, 1, &[CONSUMER_ID, &place, &timestamp.to_be_bytes()])?;
        let offset = i64::from_be_bytes(field(&response, place.len() + 10)?);
        answer(&response, place.len(), offset)
    }

    /// Fetches with `read_committed`, and waits briefly if there is no record.
    pub(super) fn fetch(
        &mut self,
        place: &Place,
        offset: i64,
        max_bytes: i32,
    ) -> Result<Answer<Vec<Found>>> {
        let place = place.encode()?;
        let limit = &max_bytes.to_be_bytes();
        let head = [CONSUMER_ID, &100_i32.to_be_bytes(), ONE, limit, &[1]].concat();
        let response = self.call(1, 4, &[&head, &place, &offset.to_be_bytes(), limit])?;
        // The throttle time precedes the partition. Two offsets follow its error code.
        let error_at = 4 + place.len();
        let aborted = i32::from_be_bytes(field(&response, error_at + 18)?);
        let records_at = error_at + 26 + 16 * usize::try_from(aborted.max(0))?;
        let records = response.get(records_at..).context("the response is too short")?;
        answer(&response, error_at, decode(records)?)
    }

    /// Sends `InitProducerId`. The new epoch starts at sequence 0.
    pub(super) fn init_transaction(&mut self, id: &str) -> Result<Answer<Transaction>> {
        let id = string(id)?;
        let response = self.call(22, 0, &[&id, TIMEOUT_MS])?;
        let writer = Writer {
            id: i64::from_be_bytes(field(&response, 6)?),
            epoch: i16::from_be_bytes(field(&response, 14)?),
            sequence: 0,
            kind: Kind::Transactional,
        };
        answer(&response, 4, Transaction { id, writer })
    }

    pub(super) fn add_partition(&mut self, to: &Transaction, place: &Place) -> Result<Answer<()>> {
        let place = place.encode()?;
        answer(&self.call(24, 0, &[&to.encode(), &place])?, 4 + place.len(), ())
    }

    pub(super) fn commit(&mut self, transaction: &Transaction) -> Result<Answer<()>> {
        answer(&self.call(26, 0, &[&transaction.encode(), &[1]])?, 4, ())
    }

    /// Writes a commit marker with `WriteTxnMarkers`, as a coordinator does.
    pub(super) fn write_marker(&mut self, place: &Place, producer: i64) -> Result<Answer<()>> {
        // The only version is a flexible one: lengths are one higher, and structs end with tags.
        let name = [&[u8::try_from(place.topic.len() + 1)?], place.topic.as_bytes()].concat();
        let topics = [&[2], &name[..], &[2], &place.index.to_be_bytes(), &[0]].concat();
        let marker = [&producer.to_be_bytes()[..], &[0, 0, 1], &topics, &[0; 4], &[0]].concat();
        let response = self.call(27, 1, &[&[0, 2], &marker, &[0]])?;
        answer(&response, 9 + topics.len(), ())
    }

    fn send_batch(&mut self, id: &[u8], place: &Place, acks: i16, batch: &[u8]) -> Result<()> {
        let size = &u32::try_from(batch.len())?.to_be_bytes();
        self.send(0, 3, &[id, &acks.to_be_bytes(), TIMEOUT_MS, &place.encode()?, size, batch])
    }

    fn receive_offset(&mut self, place: &Place) -> Result<Answer<i64>> {
        let response = self.receive()?;
        let error_at = place.encode()?.len();
        answer(&response, error_at, i64::from_be_bytes(field(&response, error_at + 2)?))
    }

    fn call(&mut self, key: u16, version: u8, fields: &[&[u8]]) -> Result<Vec<u8>> {
        self.send(key, version, fields)?;
        self.receive()
    }

    fn send(&mut self, key: u16, version: u8, fields: &[&[u8]]) -> Result<()> {
        self.0.write_all(&request(key, version, fields)?)?;
        Ok(self.0.flush()?)
    }

    /// Returns the next response without its correlation ID.
    fn receive(&mut self) -> Result<Vec<u8>> {
        let mut frame = Vec::new();
        read_frame(&mut self.0, &mut frame).context("no response")?;
        frame.drain(..frame.len().min(4));
        Ok(frame)
    }
}

impl Place {
    pub(super) fn new(topic: &str, index: i32) -> Self {
        Self { topic: topic.to_owned(), index }
    }

    /// Encodes a list of one topic with one partition, up to the partition's index.
    fn encode(&self) -> Result<Vec<u8>> {
        Ok([ONE, &string(&self.topic)?, ONE, &self.index.to_be_bytes()].concat())
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.topic, self.index)
    }
}

impl Transaction {
    fn encode(&self) -> Vec<u8> {
        [&self.id[..], &self.writer.id.to_be_bytes(), &self.writer.epoch.to_be_bytes()].concat()
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the broker returned error code {}", self.0)
    }
}

impl error::Error for ErrorCode {}

/// Builds a batch with one record.
pub(super) fn batch(stamp: u64, padding: usize) -> Result<Vec<u8>> {
    stamped_batch(stamp, 1, padding, Codec::None, SystemClock.now().get())
}

fn answer<T>(response: &[u8], error_at: usize, value: T) -> Result<Answer<T>> {
    let code = i16::from_be_bytes(field(response, error_at)?);
    Ok(if code == 0 { Ok(value) } else { Err(ErrorCode(code)) })
}

fn string(text: &str) -> Result<Vec<u8>> {
    Ok([&u16::try_from(text.len())?.to_be_bytes(), text.as_bytes()].concat())
}

/// Verifies the batches of a Fetch response, and returns their records.
fn decode(records: &[u8]) -> Result<Vec<Found>> {
    let mut found = Vec::new();
    for entry in Entries::new(records, Position::new(0)) {
        let entry = match entry {
            // A response may end with part of a batch.
            Err(error) if error.class() == CorruptClass::Incomplete => break,
            entry => entry?,
        };
        entry.verify_crc()?;
        let Entry::Batch(batch) = entry else { bail!("a fetch returned a legacy message") };
        for record in batch.records()? {
            let record = record?;
            let stamp = if batch.header().attributes().is_control() {
                0
            } else {
                u64::from_be_bytes(field(record.value().unwrap_or_default(), 0)?)
            };
            found.push(Found { offset: record.offset().get(), stamp });
        }
    }
    Ok(found)
}
