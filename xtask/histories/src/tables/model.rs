//! The results that each read may have, during the workload and after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use alluvium_store::{Durability, Log, WhenFull};
use anyhow::{Context, Result, bail, ensure};

use super::mark::{Call, Event, Mark, Read, Reader, Row};
use super::read::read;
use super::{CONSUMER, KEYS, LOGS, VALUE_BYTES};
use crate::clock::{Clock, TICK_MS};
use crate::setup::{LogSetup, Setup};

/// An upper bound on the size of a row with a batch and a transaction marker of its own.
const ROW_BYTES: usize = VALUE_BYTES + 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Kill,
    /// Also loses the unsynced appends of a buffered store.
    PowerCut,
}

#[derive(Debug)]
pub struct Model {
    setup: Setup,
    crash: Crash,
    logs: [Table; 2],
    /// Each log's call that has not returned, and the time at which it began.
    pending: [Option<(Call, u64)>; 2],
    /// The latest time in a mark.
    now_ms: u64,
}

#[derive(Clone, Debug, Default)]
struct Table {
    setup: LogSetup,
    exists: bool,
    /// The offset of the last trim.
    start: u64,
    /// The possible end offsets after a crash. The last one is the current one.
    ends: BTreeSet<u64>,
    /// Each row since the last restart with the time of its append, including the deleted rows.
    rows: BTreeMap<u64, (Row, u64)>,
    position: u64,
}

impl Model {
    pub fn new(setup: Setup, crash: Crash) -> Self {
        let table = |setup| Table { setup, ends: [0].into(), ..Table::default() };
        Self { logs: setup.logs.clone().map(table), setup, crash, pending: [None, None], now_ms: 0 }
    }

    /// Applies a call, or checks a read.
    pub fn take(&mut self, Mark { log, now_ms, event }: Mark) -> Result<()> {
        self.now_ms = self.now_ms.max(now_ms);
        let (table, pending) = (&mut self.logs[log], &mut self.pending[log]);
        match event {
            Event::Calling(call) => *pending = Some((call, now_ms)),
            Event::Returned => {
                let (call, began_ms) = pending.take().context("no call is running")?;
                table.apply(&call, began_ms);
                if self.crash == Crash::Kill || self.setup.durability == Durability::Synced {
                    table.sync();
                }
            }
            Event::Refused => {
                let (call, may_fail) =
                    (pending.take(), table.setup.when_full == Some(WhenFull::Fail));
                ensure!(may_fail, "{call:?} returned `Full` with {:?}", table.setup.config);
            }
            Event::Read(read) => {
                let context = || format!("log {} with {:?}", LOGS[log], table.setup.config);
                table.check(&read, now_ms).with_context(context)?;
            }
        }
        Ok(())
    }

    /// Recovers the store in `root`, and checks every kind of read and the store's health.
    pub fn check(&self, root: &Path) -> Result<()> {
        let clock = Clock::default();
        let store = self.setup.open(root, &clock)?;
        for (index, name) in LOGS.into_iter().enumerate().filter(|it| self.logs[it.0].exists) {
            let log = store.existing_log(name)?.with_context(|| format!("log {name} is lost"))?;
            ensure!(log.consumers().len() == 1, "the consumer of log {name} is lost");
            let context =
                || format!("recovered log {name} with {:?}", self.logs[index].setup.config);
            self.check_log(index, &log, &clock).with_context(context)?;
            let has_lost = read(&log, Reader::Consumer(1), &mut || Ok(()))?.is_overtaken;
            let is_hidden = has_lost && store.health().is_healthy();
            ensure!(
                !is_hidden,
                "the store is healthy, but the consumer of {name} has lost records"
            );
            log.consumer(CONSUMER)?.seek(log.end_offset())?;
        }
        let health = store.health();
        ensure!(health.is_healthy(), "{health}");
        Ok(())
    }

    fn check_log(&self, index: usize, log: &Log, clock: &Clock) -> Result<()> {
        let readers = [Reader::Forward, Reader::Backward, Reader::Consumer(usize::MAX)];
        let readers = readers.into_iter().chain((0..KEYS).map(Reader::Latest));
        let reads = readers.map(|it| read(log, it, &mut || Ok(()))).collect::<Result<Vec<_>>>()?;
        let waits = self.pending.iter().map(|it| match it {
            Some((Call::Wait(ticks), _)) => ticks * TICK_MS,
            _ => 0,
        });
        let now_ms = clock.now_ms().max(self.now_ms + waits.sum::<u64>());
        let mut errors = Vec::new();
        for table in self.logs[index].outcomes(self.pending[index].as_ref()) {
            match reads.iter().try_for_each(|it| table.check_recovered(it, now_ms)) {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(format!("{error:#}")),
            }
        }
        errors.dedup();
        bail!("no outcome of {:?} matches: {}", self.pending[index], errors.join("; or "))
    }
}

impl Table {
    fn end(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    fn sync(&mut self) {
        self.ends = [self.end()].into();
    }

    /// Applies a call with the guarantees that it has in a buffered store.
    fn apply(&mut self, call: &Call, now_ms: u64) {
        match *call {
            Call::Create => self.exists = true,
            Call::Append { ref rows, is_atomic } => {
                self.rows.extend((self.end()..).zip(rows.iter().map(|row| (*row, now_ms))));
                self.ends.insert(self.end() + rows.len() as u64 + u64::from(is_atomic));
                if is_atomic {
                    self.sync();
                }
            }
            Call::Trim(offset) => {
                self.start = self.start.max(offset);
                self.sync();
            }
            Call::Restart(offset) => {
                self.rows.clear();
                (self.start, self.ends) = (offset, [offset].into());
            }
            Call::Consume(position) => self.position = position,
            Call::Sync => self.sync(),
            Call::Wait(_) | Call::Maintain => {}
        }
    }

    /// Returns the states in which a crash may leave the pending call. Half a trim is not one.
    fn outcomes(&self, pending: Option<&(Call, u64)>) -> Vec<Self> {
        let Some((call, now_ms)) = pending else { return vec![self.clone()] };
        let (mut before, mut after) = (self.clone(), self.clone());
        after.apply(call, *now_ms);
        match call {
            // Recovery aborts the records that it finds.
            Call::Append { is_atomic: true, .. } => _ = before.ends.insert(after.end()),
            Call::Restart(_) => {
                let mut emptied = self.clone();
                emptied.apply(&Call::Trim(self.end()), *now_ms);
                return vec![before, emptied, after];
            }
            _ => {}
        }
        vec![before, after]
    }

    fn check_recovered(&self, read: &Read, now_ms: u64) -> Result<()> {
        let Read { reader, from, end, .. } = read;
        ensure!(self.ends.contains(end), "the end offset is {end}, not one of {:?}", self.ends);
        let is_trimmed = matches!(reader, Reader::Consumer(_)) || *from >= self.start;
        ensure!(is_trimmed, "the log starts at {from} after a trim to {}", self.start);
        self.check(read, now_ms)
    }

    fn check(&self, read: &Read, now_ms: u64) -> Result<()> {
        let Read { from, end, start, rows, .. } = read;
        self.check_start(*start, now_ms)?;
        ensure!(!read.is_overtaken || from < start, "`OutOfRange` without a deletion: {read:?}");
        ensure!(rows.is_sorted_by(|a, b| a.0 < b.0), "offsets are out of order: {read:?}");
        for (offset, row) in rows {
            let is_written = self.rows.get(offset).is_some_and(|it| it.0 == *row);
            ensure!(is_written && (from..end).contains(&offset), "{offset} is surplus: {read:?}");
        }
        let Reader::Latest(key) = read.reader else { return self.check_omissions(read) };
        let last = self.last_of(key, *end).filter(|it| it.1.value.is_some());
        let is_deleted = rows.is_empty() && last.is_some_and(|it| it.0 < *start);
        ensure!(is_deleted || rows.first() == last.as_ref(), "the latest is {last:?}: {read:?}");
        Ok(())
    }

    /// Checks that a trim or the config permits the deletion of each row below `start`.
    fn check_start(&self, start: u64, now_ms: u64) -> Result<()> {
        ensure!(start >= self.start, "the log starts at {start} after a trim to {}", self.start);
        let setup = &self.setup;
        // An interrupted append can add four rows.
        let kept_bytes = ((self.rows.range(start..).count() + 4) * ROW_BYTES) as u64;
        for (offset, (row, appended_ms)) in self.rows.range(self.start..start) {
            // Retention judges a compacted segment by its remaining records.
            let is_compactable = setup.is_compacted
                && (row.value.is_none()
                    || self.last_of(row.key, u64::MAX) != Some((*offset, *row)));
            let is_permitted = (setup.is_queue && *offset < self.position)
                || setup.when_full == Some(WhenFull::DropOldest)
                || setup
                    .retention_ms
                    .is_some_and(|it| is_compactable || appended_ms + it <= now_ms)
                || setup.retention_bytes.is_some_and(|it| it <= kept_bytes);
            ensure!(is_permitted, "the log starts at {start}, but no rule deletes offset {offset}");
        }
        Ok(())
    }

    /// Checks that compaction explains each row that a read has passed without returning it.
    fn check_omissions(&self, read: &Read) -> Result<()> {
        let first = read.rows.first().map_or(read.end, |it| it.0);
        let next = read.rows.last().map_or(0, |it| it.0 + 1);
        let is_partial = read.is_overtaken || read.reader == Reader::Consumer(read.rows.len());
        let to = if is_partial { next } else { read.end };
        let passed = match read.reader {
            Reader::Consumer(_) => self.position..to,
            Reader::Backward if is_partial => first..read.end,
            _ => first.min(read.start)..to,
        };
        for (&offset, &(row, _)) in self.rows.iter().filter(|it| passed.contains(it.0)) {
            let is_superseded = self.last_of(row.key, read.end) != Some((offset, row));
            if read.rows.contains(&(offset, row)) || (self.setup.is_compacted && is_superseded) {
                continue;
            }
            let shown = read.rows.iter().rfind(|it| it.1.key == row.key).map(|it| it.1);
            let mut later =
                self.rows.range(offset + 1..).map(|it| it.1.0).filter(|it| it.key == row.key);
            let symptom = match (read.reader, row.value) {
                _ if !self.setup.is_compacted => "a read omits a record",
                (Reader::Consumer(_), None) if later.clone().count() == 0 => {
                    "a consumer misses a delete"
                }
                (Reader::Consumer(_), _) => "a consumer omits a key's last record",
                (_, None) if shown.is_none_or(|it| it.value.is_none()) => continue,
                (_, None) => "a scan shows a deleted key",
                _ if shown.is_none() && later.all(|it| it.value.is_some()) => {
                    "a scan omits a key that was live throughout"
                }
                _ => "a scan omits a key's last value",
            };
            bail!("{symptom}: {row:?} at offset {offset} is not in {read:?}");
        }
        Ok(())
    }

    fn last_of(&self, key: u64, end: u64) -> Option<(u64, Row)> {
        self.rows.range(..end).map(|(offset, it)| (*offset, it.0)).rfind(|it| it.1.key == key)
    }
}
