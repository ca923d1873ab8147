//! A random workload on a store, which marks each change before and after it is acknowledged.

use std::path::Path;
use std::time::Duration;

use alluvium_recovery::journal::SHARED_SYNC_LOGS;
use alluvium_store::record_format::Offset;
use alluvium_store::{Config, Log, Record, Store};
use anyhow::Result;
use fastrand::Rng;
use xtask_rig::rng::Odds;

use super::STORE;
use super::model::read;
use crate::crash::marks::Marks;

const STEPS: u32 = 70;
const LOGS: [&str; 3] = ["plain", "other", "table"];
const KEYS: u64 = 3;
const END: u64 = u64::MAX;

struct Workload {
    store: Store,
    marks: Marks,
    rng: Rng,
    /// The last number that a record or a config has used.
    count: u64,
}

pub(in crate::crash) fn run(root: &Path, seed: u64) -> Result<()> {
    let options = Store::options().maintenance_interval(Duration::from_hours(1));
    let (store, marks) = (options.open(root.join(STORE))?, Marks::new(root)?);
    let mut it = Workload { store, marks, rng: Rng::with_seed(seed), count: 0 };
    for step in 0..STEPS {
        // Enough logs to be synced and closed together.
        if seed.is_multiple_of(3) && step == STEPS - 10 {
            for index in 0..=SHARED_SYNC_LOGS {
                let log = it.log(&format!("many{index}"))?;
                it.append(&[log])?;
            }
        }
        if it.rng.one_in(40) {
            it.store.close()?;
            it.store = options.open(root.join(STORE))?;
        }
        it.step()?;
    }
    Ok(it.store.close()?)
}

impl Workload {
    fn step(&mut self) -> Result<()> {
        let name = LOGS[self.rng.usize(..LOGS.len())];
        let log = self.log(name)?;
        let (start, end) = (log.start_offset(), log.end_offset());
        let within = start + self.rng.u64(..=end - start);
        if self.rng.one_in(6) {
            log.raw().hosting().advance_resume_point()?;
        }
        match self.rng.u64(..20) {
            0 => self.configure(name).map(drop),
            1 => {
                self.mark("deleting", name, (0, 0))?;
                self.store.delete_log(name)?;
                self.mark("deleted", name, (0, 0))
            }
            2 if name != "table" => {
                self.mark("truncating", name, (within, END))?;
                log.raw().truncate_to(Offset::new(within.try_into()?))?;
                self.mark("truncated", name, (within, END))
            }
            3 if name != "table" => {
                // Only the deletion of whole segments is durable at once.
                let bases = log.raw().segments();
                let start = u64::try_from(bases[self.rng.usize(..bases.len())].0.get())?.max(start);
                self.mark("truncating", name, (0, start))?;
                log.raw().delete_records(Some(Offset::new(start.try_into()?)))?;
                log.raw().delete_old_segments()?;
                self.mark("truncated", name, (0, start))
            }
            4 => self.compact(),
            5..=7 => {
                let other = self.log(LOGS[0])?;
                self.append(&[other.clone(), log, other.clone(), other])
            }
            _ => self.append(&[log]),
        }
    }

    fn log(&mut self, name: &str) -> Result<Log> {
        if self.store.log_names().iter().any(|it| it == name) {
            return Ok(self.store.log(name)?);
        }
        self.configure(name)
    }

    fn configure(&mut self, name: &str) -> Result<Log> {
        self.count += 1;
        let id = (1 << 40) + self.count;
        let config = if name == "table" { Config::compacted() } else { Config::new() };
        // The trace lacks the writes to mapped indexes.
        let config = config.set("index.interval.bytes", i32::MAX).retention_bytes(id);
        let bytes = if name == "plain" { 300_000 } else { 60_000 };
        self.mark("configuring", name, (id, 0))?;
        let log = self.store.log_with(name, config.set("internal.segment.bytes", bytes))?;
        self.mark("configured", name, (id, 0)).map(|()| log)
    }

    /// Appends one record to each log, and only then waits for them.
    fn append(&mut self, logs: &[Log]) -> Result<()> {
        let mut pending = Vec::new();
        for log in logs {
            self.count += 1;
            let bytes = match self.rng.u64(..12) {
                _ if log.name().starts_with("many") => 10,
                // Too large for the journal.
                0 if log.name() == "plain" => 200_000,
                0..=5 => 10_000 + self.rng.usize(..30_000),
                _ => self.rng.usize(..1_000),
            };
            let (key, value) = (self.count % KEYS, format!("{} {}", self.count, "x".repeat(bytes)));
            // The cleaner thread also runs when the store is opened.
            let older = if log.name() == "table" { read(log)? } else { Vec::new() };
            for (offset, _) in older.into_iter().filter(|(_, number)| number % KEYS == key) {
                self.mark("truncating", "table", (offset, offset + 1))?;
            }
            self.mark("appending", log.name(), (log.end_offset(), self.count))?;
            pending.push((
                log,
                self.count,
                log.append_deferred([Record::new(key.to_string(), value)])?,
            ));
        }
        for (log, number, append) in pending {
            let offset = append.wait()?;
            self.mark("acked", log.name(), (offset, number))?;
        }
        Ok(())
    }

    fn compact(&mut self) -> Result<()> {
        let table = self.log("table")?;
        let before = read(&table)?;
        self.store.run_maintenance()?;
        let after = read(&table)?;
        let mut gone = before.iter().filter(|seen| !after.contains(seen));
        gone.try_for_each(|(offset, _)| self.mark("truncated", "table", (*offset, offset + 1)))
    }

    fn mark(&mut self, verb: &str, log: &str, (one, two): (u64, u64)) -> Result<()> {
        self.marks.emit(&format!("{verb} {log} {one} {two}"))
    }
}
