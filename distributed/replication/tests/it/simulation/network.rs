//! The messages, and a network that delays, loses, repeats and reorders them.

use alluvium_replication::{FetchPosition, FetchResponse, IsrProposal, IsrResponse, Offset};
use fastrand::Rng;

use crate::fixture::{NODES, index};

pub(super) const CONTROLLER: i32 = 4;

#[derive(Clone, Debug)]
pub(super) enum Message {
    Fetch(FetchPosition),
    ListOffsets(FetchPosition),
    Records { sent: FetchPosition, batches: Vec<u8>, high_watermark: Offset, log_start: Offset },
    NoRecords(FetchPosition, FetchResponse<'static>),
    AlterPartition(u64, IsrProposal),
    Altered(u64, IsrProposal, IsrResponse),
}

#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) from: i32,
    pub(super) to: i32,
    /// The broker epoch of the requester. A response does not reach a later incarnation.
    pub(super) broker_epoch: i64,
    pub(super) message: Message,
}

impl Envelope {
    pub(super) fn reply(&self, message: Message) -> Self {
        Self { from: self.to, to: self.from, broker_epoch: self.broker_epoch, message }
    }
}

pub(super) struct Network {
    pub(super) now: u64,
    pub(super) rng: Rng,
    /// The probability of each of loss, repetition and a long delay.
    pub(super) fault_percent: u32,
    /// The time until which each one-way link is broken.
    pub(super) broken_until: [[u64; NODES + 1]; NODES + 1],
    pub(super) delivered: u64,
    in_flight: Vec<(u64, Envelope)>,
}

impl Network {
    pub(super) fn new(mut rng: Rng) -> Self {
        let fault_percent = rng.u32(1..20);
        let (broken_until, in_flight) = Default::default();
        Self { now: 0, rng, fault_percent, broken_until, delivered: 0, in_flight }
    }

    pub(super) fn chance(&mut self, percent: u32) -> bool {
        self.rng.u32(..100) < percent
    }

    pub(super) fn is_connected(&self, from: i32, to: i32) -> bool {
        self.broken_until[index(from)][index(to)] <= self.now
    }

    pub(super) fn send(&mut self, envelope: Envelope) {
        if !self.is_connected(envelope.from, envelope.to) || self.chance(self.fault_percent) {
            return;
        }
        if self.chance(self.fault_percent) {
            self.in_flight.push((self.now + self.rng.u64(..60), envelope.clone()));
        }
        let limit = if self.chance(self.fault_percent) { 40 } else { 2 };
        self.in_flight.push((self.now + self.rng.u64(..limit), envelope));
    }

    /// Removes a message that is due, and whose receiver is not paused.
    pub(super) fn receive(&mut self, is_paused: impl Fn(i32) -> bool) -> Option<Envelope> {
        let next =
            self.in_flight.iter().position(|(due, it)| *due <= self.now && !is_paused(it.to))?;
        self.delivered += 1;
        Some(self.in_flight.swap_remove(next).1)
    }
}
