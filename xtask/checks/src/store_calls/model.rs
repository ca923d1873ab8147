//! The states in which a power failure may leave the store, according to the workload's marks.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_store::Durability;
use anyhow::{Context, Result, bail, ensure};

use super::mark::{Call, Contents, Found, Mark, Position};
use super::{QUEUE, RING};

#[derive(Debug)]
pub(crate) struct Model {
    pub(crate) durability: Durability,
    /// Empty until the store has acknowledged the creation of its logs.
    logs: Logs,
    /// The call that has not returned.
    pending: Option<Call>,
}

#[derive(Clone, Debug, Default)]
struct Logs(BTreeMap<String, Expected>);

#[derive(Clone, Debug, Default)]
struct Expected {
    min_start: u64,
    /// A queue can also start at its slowest consumer.
    max_start: u64,
    /// The possible end offsets. The last one is the current one.
    ends: BTreeSet<u64>,
    records: BTreeMap<u64, u64>,
    /// The offset of each transaction marker, and of the transaction's first record.
    markers: BTreeMap<u64, u64>,
    /// The possible positions of each consumer. The last one is the current one.
    positions: BTreeMap<String, Vec<Option<u64>>>,
}

impl Model {
    pub(crate) fn new(durability: Durability) -> Self {
        Self { durability, logs: Logs::default(), pending: None }
    }

    pub(crate) fn has_logs(&self) -> bool {
        !self.logs.0.is_empty()
    }

    /// Applies a mark. Checks the contents of a reopened store, and continues from them.
    pub(crate) fn take(&mut self, mark: Mark) -> Result<()> {
        match mark {
            Mark::Opened(contents) => {
                let mut logs = self.matching(&contents)?;
                for (name, found) in contents {
                    logs.0.entry(name).or_default().adopt(found);
                }
                (self.logs, self.pending) = (logs, None);
            }
            Mark::Calling(call) => self.pending = Some(call),
            Mark::Refused => self.pending = None,
            Mark::Returned(starts) => {
                self.logs.apply(&self.pending.take().context("no call is running")?);
                if self.durability == Durability::Synced {
                    self.logs.apply(&Call::Close);
                }
                for name in [QUEUE, RING] {
                    let log = self.logs.get(name);
                    log.min_start = log.min_start.max(starts[name]);
                }
                self.logs.get(RING).max_start = starts[RING];
            }
        }
        Ok(())
    }

    /// Checks the contents of a recovered store.
    pub(crate) fn check(&self, contents: &Contents) -> Result<()> {
        self.matching(contents).map(drop)
    }

    /// Returns the outcome of the pending call that explains `contents`.
    fn matching(&self, contents: &Contents) -> Result<Logs> {
        let mut errors = Vec::new();
        for logs in self.outcomes(contents) {
            match logs.check(contents) {
                Ok(()) => return Ok(logs),
                Err(error) => errors.push(format!("{error:#}")),
            }
        }
        bail!("no outcome of {:?} matches: {}", self.pending, errors.join("; or "))
    }

    fn outcomes(&self, contents: &Contents) -> Vec<Logs> {
        let mut before = self.logs.clone();
        let Some(call) = &self.pending else { return vec![before] };
        let after = |call: &Call| {
            let mut logs = self.logs.clone();
            logs.apply(call);
            logs
        };
        let mut outcomes = vec![after(call)];
        match call {
            Call::Append((name, _)) => before.get(name).make_room(name),
            Call::Atomic(batches, _) => {
                // Recovery aborts the records that it finds.
                for (name, ids) in batches {
                    let log = before.get(name);
                    log.make_room(name);
                    log.add_marker(log.end(), log.end() + ids.len() as u64);
                }
            }
            Call::Restart(name, _) => {
                outcomes.push(after(&Call::Trim(name.clone(), before.get(name).end())));
            }
            Call::Truncate(name, offset) => {
                let (log, end) = (before.get(name), contents.get(name).map_or(0, |it| it.end));
                if (*offset..=log.end()).contains(&end) {
                    outcomes.push(after(&Call::Truncate(name.clone(), end)));
                }
                // A prefix can end before a marker. Recovery then aborts that transaction.
                let marker = end.saturating_sub(1);
                if let Some(&first) = log.markers.get(&marker).filter(|it| *it >= offset) {
                    let mut logs = after(&Call::Truncate(name.clone(), marker));
                    let log = logs.get(name);
                    log.records.split_off(&first);
                    log.add_marker(first, marker);
                    outcomes.push(logs);
                }
            }
            _ => {}
        }
        outcomes.push(before);
        outcomes
    }
}

impl Logs {
    fn get(&mut self, name: &str) -> &mut Expected {
        self.0.get_mut(name).expect("the workload uses only its own logs")
    }

    /// Applies a call with the guarantees that it has in a buffered store.
    fn apply(&mut self, call: &Call) {
        match call {
            Call::Append((name, ids)) => self.get(name).append(name, ids),
            Call::Atomic(batches, position) => {
                for (name, ids) in batches {
                    let log = self.get(name);
                    let first = log.end();
                    log.append(name, ids);
                    log.add_marker(first, log.end());
                    log.sync();
                }
                if let Some(position) = position {
                    self.set_position(position);
                    self.get(&position.0).sync();
                }
                self.sync_positions();
            }
            Call::Trim(name, offset) => {
                let log = self.get(name);
                log.sync();
                (log.min_start, log.max_start) = (*offset, *offset);
            }
            Call::Truncate(name, offset) => self.get(name).end_at(*offset),
            Call::Restart(name, offset) => {
                let log = self.get(name);
                log.end_at(*offset);
                (log.min_start, log.max_start) = (*offset, *offset);
            }
            Call::Ack(position) => self.set_position(position),
            Call::Seek(position) => {
                self.set_position(position);
                self.sync_positions();
            }
            Call::Sync(name) => self.get(name).sync(),
            Call::Maintain => {}
            Call::Close => {
                self.0.values_mut().for_each(Expected::sync);
                self.sync_positions();
            }
        }
    }

    fn set_position(&mut self, (name, consumer, position): &Position) {
        let positions = self.get(name).positions.entry(consumer.clone());
        positions.or_insert_with(|| vec![None]).push(*position);
    }

    fn sync_positions(&mut self) {
        for positions in self.0.values_mut().flat_map(|log| log.positions.values_mut()) {
            positions.drain(..positions.len() - 1);
        }
    }

    fn check(&self, contents: &Contents) -> Result<()> {
        self.0.iter().try_for_each(|(name, log)| {
            let found = contents.get(name).with_context(|| format!("log {name} is lost"))?;
            log.check(found, name == QUEUE).with_context(|| format!("log {name}"))
        })
    }
}

impl Expected {
    fn end(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    fn sync(&mut self) {
        self.ends = [self.end()].into();
    }

    /// Lets an append delete older records, if the log does that at its size cap.
    fn make_room(&mut self, name: &str) {
        if name == RING {
            self.max_start = self.end();
        }
    }

    fn append(&mut self, name: &str, ids: &[u64]) {
        self.make_room(name);
        let first = self.end();
        self.records.extend((first..).zip(ids.iter().copied()));
        self.ends.insert(first + ids.len() as u64);
    }

    fn add_marker(&mut self, first: u64, marker: u64) {
        self.markers.insert(marker, first);
        self.ends.insert(marker + 1);
    }

    fn end_at(&mut self, offset: u64) {
        self.records.split_off(&offset);
        self.markers.split_off(&offset);
        self.ends = [offset].into();
        for position in self.positions.values_mut().flatten().flatten() {
            *position = offset.min(*position);
        }
    }

    fn adopt(&mut self, found: Found) {
        self.end_at(found.end);
        (self.min_start, self.max_start) = (found.start, found.start);
        let positions = found.positions.into_iter();
        self.positions = positions.map(|(name, it)| (name, vec![Some(it)])).collect();
    }

    fn check(&self, found: &Found, is_queue: bool) -> Result<()> {
        let &Found { start, end, .. } = found;
        ensure!(self.ends.contains(&end), "the end offset is {end}, not one of {:?}", self.ends);
        let slowest = found.positions.values().min().filter(|_| is_queue);
        let starts = self.min_start..=self.max_start.max(slowest.copied().unwrap_or(0)).min(end);
        ensure!(starts.contains(&start), "the start offset is {start}, not in {starts:?}");
        let expected: BTreeSet<_> = self.records.range(start..end).collect();
        let records: BTreeSet<_> = found.records.iter().collect();
        let (lost, extra) = (&expected - &records, &records - &expected);
        ensure!(lost.is_empty(), "records are lost: {lost:?}");
        ensure!(extra.is_empty(), "deleted or uncommitted records are visible: {extra:?}");
        for name in self.positions.keys().chain(found.positions.keys()) {
            let possible = self.positions.get(name).map_or(&[None][..], Vec::as_slice);
            let position = found.positions.get(name).copied();
            let is_same = |it: &Option<u64>| match (it.map(|it| it.min(end)), position) {
                // A position passes the markers and aborted records that are deleted.
                (Some(one), Some(other)) if is_queue || (one < other && other <= start) => {
                    self.records.range(one.min(other)..one.max(other)).next().is_none()
                }
                // Recovery lowers a position to the end offset before it adds a missing marker.
                (Some(one), Some(other)) if one == end && other + 1 == end => {
                    self.markers.contains_key(&other)
                }
                (one, other) => one == other,
            };
            ensure!(
                possible.iter().any(is_same),
                "consumer {name} is at {position:?}, not one of {possible:?}"
            );
        }
        Ok(())
    }
}
