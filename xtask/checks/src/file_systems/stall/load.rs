//! The kinds of client. Each kind has a topic with one partition on each of the subject's disks.

use std::time::Duration;

use anyhow::{Result, ensure};
use xtask_rig::wait::{eventually, until};

use super::client::{Acks, Answer, Client, Place, batch};
use super::ledger::Ledger;
use super::member::{Addresses, LAGGARD, PEER, RESTARTED, SUBJECT};
use crate::test_data::Found;

/// Large enough that the broker leaves the request in its socket while memory is short, and that
/// it sends the record from its file without a copy.
pub(super) const PADDING: usize = 32 << 10;

/// More than the 128 requests that a loop device queues.
const COLD_CONSUMERS: u32 = 160;
/// The records between two cold consumers. They cover the device's read-ahead of 128 KiB.
const COLD_STRIDE: u32 = 4;

/// Longer than any stall.
const PATIENCE: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// Produces, fetches, looks up a time and asks for metadata.
    Plain,
    /// Produces under `flush.messages=1`.
    Synced,
    /// Produces with `acks=0`.
    Unacknowledged,
    /// Fetches a record that is in the page cache.
    Cached,
    /// Fetches a record that is not in the page cache.
    Cold,
    /// Produces and fetches over TLS.
    Tls,
    /// Commits a transaction, and waits until its record is visible.
    Transactional,
    /// Writes a transaction marker.
    Marker,
    /// Produces with `acks=all` to a partition that the subject leads.
    Leading,
    /// Produces with `acks=all` to a partition that the subject follows.
    Following,
    /// Produces with `acks=all`, while the follower is catching up on the stalled partition.
    Backlog,
    /// Produces with `acks=all`, and fetches from the bucket.
    Tiered,
}

impl Load {
    pub(super) const ALL: [Self; 12] = [
        Self::Plain,
        Self::Synced,
        Self::Unacknowledged,
        Self::Cached,
        Self::Cold,
        Self::Tls,
        Self::Transactional,
        Self::Marker,
        Self::Leading,
        Self::Following,
        Self::Backlog,
        Self::Tiered,
    ];

    /// Returns the replicas of both partitions, with the leader first.
    pub(super) const fn replicas(self) -> &'static [i32] {
        match self {
            Self::Leading => &[SUBJECT, PEER],
            Self::Following => &[PEER, SUBJECT],
            Self::Backlog => &[SUBJECT, LAGGARD],
            Self::Tiered => &[SUBJECT, PEER, RESTARTED],
            _ => &[SUBJECT],
        }
    }

    /// Returns the topic's configs.
    pub(super) const fn configs(self) -> &'static str {
        match self {
            // A coordinator sends all markers for a broker on one connection. The sync holds a
            // transaction on a paused device before its marker can block that connection.
            Self::Synced | Self::Tls | Self::Transactional => "flush.messages=1",
            Self::Tiered => {
                "remote.storage.enable=true segment.bytes=1048576 local.retention.bytes=1"
            }
            _ => "",
        }
    }

    /// Returns the number of records that each partition needs before the first step.
    pub(super) const fn initial_records(self) -> u32 {
        match self {
            Self::Cached => 1,
            Self::Cold => COLD_CONSUMERS * COLD_STRIDE,
            // More than a segment.
            Self::Tiered => 40,
            _ => 0,
        }
    }

    /// Returns the number of clients of the stalled partition.
    pub(super) const fn stalled_clients(self) -> u32 {
        match self {
            // Together, their requests need more than half of the request memory.
            Self::Plain | Self::Unacknowledged => 50,
            Self::Cold => COLD_CONSUMERS,
            // The follower is the load.
            Self::Backlog => 0,
            _ => 4,
        }
    }
}

/// One partition of a load.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) load: Load,
    pub(super) place: Place,
    addresses: Addresses,
    ledger: Ledger,
}

impl Target {
    pub(super) fn new(load: Load, place: Place, addresses: &Addresses) -> Self {
        Self { load, place, addresses: addresses.clone(), ledger: Ledger::default() }
    }

    /// Appends records as client 0.
    pub(super) fn fill(&self, records: u32, padding: usize) -> Result<()> {
        let mut leader = self.connect()?;
        (0..records).try_for_each(|_| self.produce(&mut leader, 0, padding).map(drop))
    }

    /// Connects, and does a client's work once. `turn` selects a cold consumer's record.
    pub(super) fn step(&self, client: u32, turn: u32) -> Result<()> {
        let place = &self.place;
        let leader = &mut self.connect()?;
        match self.load {
            Load::Plain => {
                self.produce_and_fetch(leader, client)?;
                let first = retry(|| leader.list_offset(place, 1))?;
                ensure!(first == 0, "a time lookup found offset {first} instead of 0");
                leader.metadata(&place.topic)
            }
            Load::Synced | Load::Tls | Load::Leading | Load::Following | Load::Backlog => {
                self.produce_and_fetch(leader, client)
            }
            Load::Unacknowledged => {
                for _ in 0..2 {
                    let stamp = self.ledger.add_record(client);
                    leader.produce_and_forget(place, &batch(stamp, PADDING)?)?;
                }
                // A connection's requests run in order, so this one waits for the appends.
                retry(|| leader.list_offset(place, -1)).map(drop)
            }
            Load::Cached => self.fetch_initial(leader, 0),
            Load::Cold => {
                self.fetch_initial(leader, (client + turn) % COLD_CONSUMERS * COLD_STRIDE)
            }
            Load::Transactional => self.transact(leader, client),
            Load::Marker => {
                self.ledger.add_marker();
                retry(|| leader.write_marker(place, client.into()))
            }
            Load::Tiered => {
                self.produce_and_fetch(leader, client)?;
                self.fetch_initial(leader, 0)
            }
        }
    }

    /// Reads the whole partition, compares it with what was sent, and returns its record count.
    pub(super) fn verify(&self) -> Result<usize> {
        let mut leader = self.connect()?;
        let end = retry(|| leader.list_offset(&self.place, -1))?;
        let mut found: Vec<Found> = Vec::new();
        until(PATIENCE, &format!("the records before offset {end}"), || {
            let next = |found: &[Found]| found.last().map_or(0, |it| it.offset + 1);
            let fetched = retry(|| leader.fetch(&self.place, next(&found), 16 << 20))?;
            found.extend(fetched);
            Ok(next(&found) >= end)
        })?;
        ensure!((0..).zip(&found).all(|(at, it)| it.offset == at), "the offsets are not dense");
        self.ledger.check(&found).map(|()| found.len())
    }

    fn connect(&self) -> Result<Client> {
        match self.load {
            Load::Tls => Client::with_tls(&self.addresses.subject_tls, &self.addresses.authority),
            Load::Following => Client::new(&self.addresses.peer),
            _ => Client::new(&self.addresses.subject),
        }
    }

    fn transact(&self, leader: &mut Client, client: u32) -> Result<()> {
        let mut coordinator = Client::new(&self.addresses.coordinator)?;
        let id = format!("{}-{client}", self.place);
        let transaction = retry(|| coordinator.init_transaction(&id))?;
        retry(|| coordinator.add_partition(&transaction, &self.place))?;
        let stamp = self.ledger.add_record(client);
        let offset = retry(|| leader.produce_in(&transaction, &self.place, stamp))?;
        self.ledger.acknowledge(stamp, offset)?;
        self.ledger.add_marker();
        retry(|| coordinator.commit(&transaction))?;
        self.fetch(leader, Found { offset, stamp })
    }

    fn produce_and_fetch(&self, leader: &mut Client, client: u32) -> Result<()> {
        let record = self.produce(leader, client, PADDING)?;
        self.fetch(leader, record)
    }

    fn produce(&self, leader: &mut Client, client: u32, padding: usize) -> Result<Found> {
        let acks = if self.load.replicas().len() > 1 { Acks::All } else { Acks::Leader };
        let stamp = self.ledger.add_record(client);
        let batch = batch(stamp, padding)?;
        let offset = retry(|| leader.produce(&self.place, acks, &batch))?;
        self.ledger.acknowledge(stamp, offset)?;
        Ok(Found { offset, stamp })
    }

    /// Fetches one of the [initial records](Load::initial_records).
    fn fetch_initial(&self, leader: &mut Client, offset: u32) -> Result<()> {
        self.fetch(leader, Found { offset: offset.into(), stamp: u64::from(offset) + 1 })
    }

    /// Waits until a record is visible. A response is empty while a remote read is unfinished.
    fn fetch(&self, leader: &mut Client, expected: Found) -> Result<()> {
        until(PATIENCE, &format!("offset {}", expected.offset), || {
            let fetched = retry(|| leader.fetch(&self.place, expected.offset, 1))?;
            let Some(found) = fetched.first() else { return Ok(false) };
            ensure!(*found == expected, "a fetch returned {found:?} instead of {expected:?}");
            Ok(true)
        })
    }
}

/// Repeats a request that the broker refuses, as a client does. A closed connection is an error.
fn retry<T>(mut call: impl FnMut() -> Result<Answer<T>>) -> Result<T> {
    eventually("a response without an error", || match call() {
        Ok(answer) => Ok(Ok(answer?)),
        Err(error) => Ok(Err(error)),
    })?
}
