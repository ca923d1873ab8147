//! Makes random calls on a store, and reports each one before it starts and after it returns.

use std::path::Path;
use std::time::Duration;

use alluvium_store::{Config, Durability, ErrorKind, Log, Record, Store, WhenFull};
use anyhow::{Context, Result};
use fastrand::Rng;
use xtask_rig::rng::Odds;

use super::mark::{Batch, Call, Mark, observe};
use super::{IDLE, KEYS, LARGE, QUEUE, RAFT, RING};

const LOGS: [&str; 3] = [QUEUE, RING, RAFT];
const SEGMENT_BYTES: u64 = 12_000;
/// The smallest size cap that a store accepts.
const MAX_BYTES: u64 = 8 << 20;
/// A consumer that always exists, and one that is created and deleted.
const CONSUMERS: [&str; 2] = ["permanent", "temporary"];

/// Opens the store. Without `create`, the logs use their stored configs.
pub(crate) fn open(path: &Path, durability: Durability, create: bool) -> Result<Store> {
    let options = Store::options().maintenance_interval(Duration::from_hours(1));
    let store = options.durability(durability).open(path).context("cannot open the store")?;
    let small = |config: Config| config.set("internal.segment.bytes", SEGMENT_BYTES);
    let configs = [
        (QUEUE, small(Config::queue())),
        (RING, Config::new().max_bytes(MAX_BYTES, WhenFull::DropOldest)),
        (RAFT, small(Config::new())),
        (LARGE, Config::new()),
    ];
    for (name, config) in configs.into_iter().filter(|_| create) {
        // A trace lacks the writes to mapped indexes.
        let config = config.set("index.interval.bytes", i32::MAX).set("segment.index.bytes", 96);
        let log = store.log_with(name, config)?;
        log.consumer(CONSUMERS[0])?;
    }
    Ok(store)
}

pub(crate) struct Workload<'a> {
    store: Store,
    rng: &'a mut Rng,
    report: &'a mut dyn FnMut(Mark) -> Result<()>,
}

impl<'a> Workload<'a> {
    /// Reports the contents of a store that has just been opened.
    pub(crate) fn new(
        store: Store,
        rng: &'a mut Rng,
        report: &'a mut dyn FnMut(Mark) -> Result<()>,
    ) -> Result<Self> {
        report(Mark::Opened(observe(&store)?))?;
        Ok(Self { store, rng, report })
    }

    /// Creates the idle logs, or deletes one if they exist.
    pub(crate) fn change_idle_logs(&self) -> Result<()> {
        let names = self.store.log_names();
        if let Some(name) = names.iter().find(|it| it.starts_with(IDLE)) {
            self.store.delete_log(name)?;
        }
        for name in (0..13).map(|it| format!("{IDLE}{it}")).filter(|it| !names.contains(it)) {
            let config = Config::new().set("segment.index.bytes", 96);
            self.store.log_with(&name, config)?.append([Record::unkeyed("idle")])?;
        }
        Ok(())
    }

    pub(crate) fn close(mut self) -> Result<()> {
        let store = self.store.clone();
        let starts = self.starts()?;
        (self.report)(Mark::Calling(Call::Close))?;
        store.close()?;
        self.returned(starts)
    }

    pub(crate) fn step(&mut self) -> Result<()> {
        let name = LOGS[self.rng.usize(..LOGS.len())];
        let (log, choice) = (self.store.log(name)?, self.rng.u64(..32));
        if self.rng.one_in(6) {
            log.raw().hosting().advance_resume_point()?;
        }
        if name == QUEUE && choice < 10 {
            // Otherwise the maintenance thread could move the start offset during the call.
            self.maintain()?;
        }
        let (start, end) = (log.start_offset(), log.end_offset());
        let within = start + self.rng.u64(..=end - start);
        match choice {
            0..=1 => self.call(Call::Trim(name.into(), within), || log.trim(within)),
            2..=5 => self.truncate(&log, within),
            6 => {
                let offset = self.rng.u64(..end + 20);
                self.call(Call::Restart(name.into(), offset), || log.restart_at(offset))
            }
            7 => {
                let consumer = log.consumer(CONSUMERS[0])?;
                let position = (name.into(), CONSUMERS[0].into(), Some(within));
                self.call(Call::Seek(position), || consumer.seek(within))
            }
            8 => self.toggle_consumer(&log),
            9 => self.maintain(),
            10..=13 => self.ack(&log),
            14..=17 => self.write_atomically(&log),
            18 => self.call(Call::Sync(name.into()), || log.sync()),
            19 if self.rng.one_in(4) => self.rewrite_state_log(),
            20 if self.rng.one_in(6) => self.fill_ring(),
            _ => {
                let (batch, records) = self.batch(name);
                let is_conditional = self.rng.one_in(2);
                if batch.1[0].is_multiple_of(3) {
                    let (key, last) = condition(&log, &batch)?;
                    return self
                        .call(Call::Append(batch), || log.append_if_latest(key, last, records));
                }
                if is_conditional {
                    return self.call(Call::Append(batch), || log.append_at(end, records));
                }
                self.call(Call::Append(batch), || log.append(records))
            }
        }
    }

    fn maintain(&mut self) -> Result<()> {
        let store = self.store.clone();
        self.call(Call::Maintain, || store.run_maintenance())
    }

    fn truncate(&mut self, log: &Log, offset: u64) -> Result<()> {
        self.call(Call::Truncate(log.name().into(), offset), || log.truncate(offset))
    }

    fn toggle_consumer(&mut self, log: &Log) -> Result<()> {
        let name = CONSUMERS[1];
        let seek = |position| Call::Seek((log.name().into(), name.into(), position));
        if log.consumers().len() == CONSUMERS.len() {
            return self.call(seek(None), || log.delete_consumer(name));
        }
        self.call(seek(Some(log.start_offset())), || log.consumer(name))
    }

    /// Returns a consumer and a record that it has not acknowledged, if there is one.
    fn unacknowledged(&mut self, log: &Log) -> Result<Option<(String, u64)>> {
        let mut consumers = log.consumers();
        let (name, position) = consumers.swap_remove(self.rng.usize(..consumers.len()));
        let records = log.records(position.max(log.start_offset())..).take(1 + self.rng.usize(..8));
        Ok(records.last().transpose()?.map(|record| (name, record.offset)))
    }

    fn ack(&mut self, log: &Log) -> Result<()> {
        let Some((name, offset)) = self.unacknowledged(log)? else { return Ok(()) };
        let consumer = log.consumer(&name)?;
        self.call(Call::Ack((log.name().into(), name, Some(offset + 1))), || consumer.ack(offset))
    }

    fn write_atomically(&mut self, source: &Log) -> Result<()> {
        let (mut write, mut batches, mut position) = (self.store.atomic(), Vec::new(), None);
        let skipped = self.rng.usize(..=LOGS.len());
        for (_, name) in LOGS.into_iter().enumerate().filter(|it| it.0 != skipped) {
            let (log, (batch, records)) = (self.store.log(name)?, self.batch(name));
            let (key, last) = condition(&log, &batch)?;
            write = write.append_if_latest(&log, key, last, []).append_at(
                &log,
                log.end_offset(),
                records,
            );
            batches.push(batch);
        }
        if let Some((name, offset)) = self.unacknowledged(source)? {
            write = write.ack(&source.consumer(&name)?, offset);
            position = Some((source.name().into(), name, Some(offset + 1)));
        }
        self.call(Call::Atomic(batches, position), || write.commit())
    }

    fn rewrite_state_log(&mut self) -> Result<()> {
        let log = self.store.log(LARGE)?;
        for _ in 0..2 {
            let (batch, records) = self.batch_of(LARGE, &[550_000, 10]);
            self.call(Call::Append(batch), || log.append(records))?;
            let end = log.end_offset() - 1;
            self.truncate(&log, end)?;
            self.call(Call::Trim(LARGE.into(), end), || log.trim(end))?;
        }
        self.maintain()
    }

    fn fill_ring(&mut self) -> Result<()> {
        let log = self.store.log(RING)?;
        for _ in 0..8 {
            let (batch, records) = self.batch_of(RING, &[450_000]);
            self.call(Call::Append(batch), || log.append(records))?;
        }
        Ok(())
    }

    fn batch(&mut self, name: &str) -> (Batch, Vec<Record<'static>>) {
        let sizes: Vec<_> = (0..=self.rng.u64(..4)).map(|_| self.rng.usize(..2_300)).collect();
        self.batch_of(name, &sizes)
    }

    fn batch_of(&mut self, name: &str, sizes: &[usize]) -> (Batch, Vec<Record<'static>>) {
        let ids: Vec<_> = sizes.iter().map(|_| self.rng.u64(..1 << 32)).collect();
        let record = |(id, size): (&u64, &usize)| {
            Record::new((id % KEYS).to_string(), format!("{id} {}", "x".repeat(*size)))
        };
        let records = ids.iter().zip(sizes).map(record).collect();
        ((name.into(), ids), records)
    }

    fn call<T>(
        &mut self,
        call: Call,
        run: impl FnOnce() -> alluvium_store::Result<T>,
    ) -> Result<()> {
        let failure = format!("{call:?} failed");
        (self.report)(Mark::Calling(call))?;
        let Err(error) = run() else { return self.starts().and_then(|it| self.returned(it)) };
        if error.kind() == ErrorKind::InvalidInput
            && error.to_string().contains("inside a transaction")
        {
            return (self.report)(Mark::Refused);
        }
        Err(error).context(failure)
    }

    fn starts(&self) -> Result<[(String, u64); 2]> {
        let start = |name: &str| self.store.log(name).map(|it| (name.into(), it.start_offset()));
        Ok([start(QUEUE)?, start(RING)?])
    }

    fn returned(&mut self, starts: [(String, u64); 2]) -> Result<()> {
        (self.report)(Mark::Returned(starts.into()))
    }
}

/// Returns a key and the offset of its latest record. A queue or a size cap can delete that record
/// at any time, so those logs get the key that no record has.
fn condition(log: &Log, (_, ids): &Batch) -> Result<(String, Option<u64>)> {
    let key = if log.name() == RAFT { ids[0] % KEYS } else { KEYS }.to_string();
    let last = log.latest(&key)?.map(|it| it.offset);
    Ok((key, last))
}
