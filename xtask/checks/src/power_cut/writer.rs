//! A thread that appends to one log until the power fails, and prints what the store promised.

use std::thread;
use std::time::Duration;

use alluvium_store::{Durability, Log, Record};
use anyhow::{Context, Result};
use fastrand::Rng;
use xtask_rig::rng::Odds;

use super::disk::Probe;
use super::event::{Event, Outcome, Promises, Write, deleted_end};
use super::records::{LogKind, Stamp};

/// One of the writers of a log.
#[derive(Debug)]
pub(super) struct Writer<'a> {
    probe: &'a Probe,
    log: &'a Log,
    kind: LogKind,
    is_synced: bool,
    rng: Rng,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        probe: &'a Probe,
        log: &'a Log,
        kind: LogKind,
        durability: Durability,
        seed: u64,
    ) -> Self {
        Self {
            probe,
            log,
            kind,
            is_synced: durability == Durability::Synced,
            rng: Rng::with_seed(seed),
        }
    }

    /// Writes until the power fails or a call returns an error.
    pub(super) fn run(mut self) -> Result<()> {
        while self.probe.has_power() {
            let written = if self.rng.one_in(3) { self.transact() } else { self.append() };
            let result = written.and_then(|end| self.print_promises(end));
            result.with_context(|| format!("a write to log {} failed", self.kind.name()))?;
            if !self.is_synced {
                // Nothing else blocks these writers, which would starve the background threads.
                self.pause();
            }
        }
        Ok(())
    }

    /// Appends one batch, and returns the offset after it.
    fn append(&mut self) -> Result<u64> {
        let stamps = self.new_stamps();
        let batches = vec![(None, stamps.clone())];
        let mut write = Write { batches, is_transaction: false, outcome: Outcome::Unknown };
        self.print(&write);
        let records = self.records(&stamps);
        let first = if self.is_synced && self.rng.one_in(2) {
            self.log.append_deferred(records)?.wait()?
        } else {
            self.log.append(records)?
        };
        write.batches[0].0 = Some(first);
        Ok(self.acknowledge(write, first + stamps.len() as u64))
    }

    /// Runs one transaction, and returns an offset after its records.
    fn transact(&mut self) -> Result<u64> {
        let mut write = Write { batches: Vec::new(), is_transaction: true, outcome: Outcome::Open };
        let (mut transaction, mut records_end) = (self.log.transaction(), 0);
        for _ in 0..=self.rng.u64(..4) {
            let stamps = self.new_stamps();
            let first = transaction.append(self.records(&stamps))?;
            records_end = first + stamps.len() as u64;
            write.batches.push((Some(first), stamps));
            self.print(&write);
            // Other writers interleave their batches, and their syncs cover this one.
            self.pause();
        }
        let aborts = self.rng.one_in(3);
        write.outcome = if aborts { Outcome::Aborted } else { Outcome::Unknown };
        self.print(&write);
        if aborts {
            transaction.abort()?;
            return Ok(records_end);
        }
        transaction.commit()?;
        // The marker's offset is not returned. It is past the records and below the end offset.
        let end = if self.is_synced { records_end + 1 } else { self.log.end_offset() };
        Ok(self.acknowledge(write, end))
    }

    fn acknowledge(&self, mut write: Write, end: u64) -> u64 {
        if self.probe.has_power() {
            write.outcome = Outcome::Acknowledged { end };
            self.print(&write);
        }
        end
    }

    /// Prints what is durable after a write that ends at `written_end`.
    fn print_promises(&mut self, written_end: u64) -> Result<()> {
        let mut durable_end = 0;
        if self.is_synced {
            // Readers see only synced records.
            durable_end = written_end.max(self.log.raw().last_stable_offset().get().unsigned_abs());
        } else if self.rng.one_in(50) {
            durable_end = self.log.end_offset();
            self.log.sync()?;
        }
        if self.rng.one_in(40) {
            let end = self.log.end_offset();
            if self.log.raw().hosting().advance_resume_point()? {
                durable_end = durable_end.max(end);
            }
        }
        let promises = Promises { durable_end, deleted_end: deleted_end(self.log) };
        if self.probe.has_power() && promises != Promises::default() {
            Event::Promised(self.kind, promises).print();
        }
        Ok(())
    }

    fn print(&self, write: &Write) {
        Event::Wrote(self.kind, write.clone()).print();
    }

    fn pause(&mut self) {
        thread::sleep(Duration::from_micros(self.rng.u64(..2000)));
    }

    fn new_stamps(&mut self) -> Vec<Stamp> {
        (0..=self.rng.u64(..4)).map(|_| Stamp(self.rng.u64(..))).collect()
    }

    fn records(&self, stamps: &[Stamp]) -> Vec<Record<'static>> {
        stamps.iter().map(|stamp| stamp.record(self.kind)).collect()
    }
}
