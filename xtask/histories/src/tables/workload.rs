//! Makes random calls on each log, and reports each one before it starts and after it returns.

use std::path::Path;
use std::{panic, thread};

use alluvium_store::{ErrorKind, Log, Record, Store};
use anyhow::{Context, Result};
use fastrand::Rng;

use super::mark::{Call, Event, Mark, Reader, Row};
use super::read::read;
use super::{CONSUMER, KEYS, LOGS, VALUE_BYTES};
use crate::clock::Clock;
use crate::health;
use crate::setup::Setup;

/// The number of steps per log before and after the reopen.
const STEPS: [u32; 2] = [24, 12];

type Report<'a> = &'a (dyn Fn(Mark) -> Result<()> + Sync);

/// Runs the workload on a new store in `root`.
pub fn run(root: &Path, setup: &Setup, seed: u64, report: Report<'_>) -> Result<()> {
    let (clock, mut rng) = (&Clock::default(), Rng::with_seed(seed));
    for (round, steps) in STEPS.into_iter().enumerate() {
        let store = setup.open(root, clock)?;
        let work = |index: usize, rng| {
            let mut worker = Worker { store: &store, clock, report, index, rng };
            if round == 0 {
                let config = setup.logs[index].config.clone();
                worker.call(Call::Create, || {
                    store.log_with(LOGS[index], config)?.consumer(CONSUMER)
                })?;
            }
            // A log without a handle can become idle.
            (0..steps).try_for_each(|_| worker.step(&store.log(LOGS[index])?))
        };
        thread::scope(|scope| {
            let inputs = [(0, rng.fork()), (1, rng.fork())];
            let threads = inputs.map(|(index, rng)| scope.spawn(move || work(index, rng)));
            threads
                .into_iter()
                .try_for_each(|it| it.join().unwrap_or_else(|it| panic::resume_unwind(it)))
        })?;
        store.close()?;
    }
    Ok(())
}

struct Worker<'a> {
    store: &'a Store,
    clock: &'a Clock,
    report: Report<'a>,
    index: usize,
    rng: Rng,
}

impl Worker<'_> {
    fn step(&mut self, log: &Log) -> Result<()> {
        match self.rng.u8(..30) {
            0 if self.index == 1 => self.read_slowly(log, Reader::Stream),
            0 => self.read_slowly(log, Reader::Forward),
            1 => self.read_slowly(log, Reader::Backward),
            2 => self.read_slowly(log, Reader::Scan),
            3 | 4 => {
                let count = self.rng.usize(1..30);
                self.read_slowly(log, Reader::Consumer(count))
            }
            5 | 6 => {
                let reader = Reader::Latest(self.rng.u64(..KEYS));
                self.mark(Event::Read(read(log, reader, &mut || Ok(()))?))
            }
            7 if self.rng.bool() && !log.raw().config().remote_storage() => {
                let offset = self.rng.u64(..log.end_offset() + 20);
                self.call(Call::Restart(offset), || log.restart_at(offset))?;
                self.seek(log)
            }
            8 => self.call(Call::Sync, || log.sync()),
            9 => Ok(log.raw().hosting().advance_resume_point().map(drop)?),
            _ => self.change(log),
        }
    }

    /// Reads the log, and changes it during a pause after one of the first records.
    fn read_slowly(&mut self, log: &Log, reader: Reader) -> Result<()> {
        let mut countdown = self.rng.i32(1..6);
        let read = read(log, reader, &mut || {
            countdown -= 1;
            if countdown != 0 {
                return Ok(());
            }
            (0..self.rng.u8(..7)).try_for_each(|_| self.change(log))?;
            self.maintain()
        })?;
        let (last, is_overtaken) = (read.rows.last().map(|it| it.0), read.is_overtaken);
        self.mark(Event::Read(read))?;
        match (reader, last) {
            (Reader::Consumer(_), _) if is_overtaken => self.seek(log),
            (Reader::Consumer(_), Some(last)) => {
                self.call(Call::Consume(last + 1), || log.consumer(CONSUMER)?.ack(last))
            }
            _ => Ok(()),
        }
    }

    /// Moves the consumer to the end offset, which retention cannot pass meanwhile.
    fn seek(&self, log: &Log) -> Result<()> {
        let end = log.end_offset();
        self.call(Call::Consume(end), || log.consumer(CONSUMER)?.seek(end))
    }

    fn change(&mut self, log: &Log) -> Result<()> {
        match self.rng.u8(..24) {
            0 => {
                let offset = self.rng.u64(log.start_offset()..=log.end_offset());
                self.call(Call::Trim(offset), || log.trim(offset))
            }
            1..4 => self.maintain(),
            _ => self.append(log),
        }
    }

    /// Advances the clock. Sometimes leaves the work that becomes due to the store's threads.
    fn maintain(&mut self) -> Result<()> {
        health::check(self.store, false)?;
        let ticks = self.rng.u64(..4);
        self.mark(Event::Calling(Call::Wait(ticks)))?;
        self.clock.advance(ticks);
        self.mark(Event::Returned)?;
        if self.rng.u8(..4) == 0 {
            return Ok(());
        }
        self.call(Call::Maintain, || self.store.run_maintenance())
    }

    fn append(&mut self, log: &Log) -> Result<()> {
        let (rng, mut rows, mut records) = (&mut self.rng, Vec::new(), Vec::new());
        for _ in 0..rng.u8(1..=4) {
            // The high keys are rare, so their last records grow old.
            let key = rng.u64(..KEYS).min(rng.u64(..KEYS));
            let (value, width) = ((rng.u8(..4) > 0).then(|| rng.u32(..)), rng.usize(..VALUE_BYTES));
            rows.push(Row { key, value });
            records.push(match value {
                Some(value) => Record::new(key.to_string(), format!("{value:<width$}")),
                None => Record::tombstone(key.to_string()),
            });
        }
        let is_atomic = rng.u8(..5) == 0;
        let call = Call::Append { rows, is_atomic };
        if is_atomic {
            return self.call(call, || self.store.atomic().append(log, records).commit());
        }
        self.call(call, || log.append(records))
    }

    fn call<T>(&self, call: Call, run: impl FnOnce() -> alluvium_store::Result<T>) -> Result<()> {
        let failure = format!("{call:?} on log {} failed", LOGS[self.index]);
        self.mark(Event::Calling(call))?;
        match run() {
            Ok(_) => self.mark(Event::Returned),
            Err(error) if error.kind() == ErrorKind::Full => self.mark(Event::Refused),
            Err(error) => Err(error).context(failure),
        }
    }

    fn mark(&self, event: Event) -> Result<()> {
        (self.report)(Mark { log: self.index, now_ms: self.clock.now_ms(), event })
    }
}
