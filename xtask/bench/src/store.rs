//! Appends and scans through `alluvium-store`, compared with the same work on a low-level `Log`.

use std::hint::black_box;
use std::ops::ControlFlow;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{Isolation, LeaderRequest, ReadOptions};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Header, LeaderEpoch, Offset, SimpleRecord,
};
use alluvium_store::{Config, Durability, Log, Record, Store};
use anyhow::{Result, ensure};

use super::Run;
use super::batches::ONE_RECORD;
use super::corpus::{Corpus, Event};
use super::log_dir::LogDir;
use super::pair::{Bench, Outcome, Target};

pub(super) const BENCHES: &[(&str, Run)] = &[
    ("store-append-1-record", append::<1, 200>),
    ("store-append-100-records", append::<100, 10>),
    ("store-scan-borrowed", scan_borrowed),
    ("store-scan-owned", scan_owned),
];

const TARGET: Target = Target(0.9);
const SCAN_RECORDS: u32 = 10_000;

/// Opens a log that neither syncs nor rolls, so that disk latency cannot hide the store's overhead.
fn open(dir: &LogDir, name: &str) -> Result<Log> {
    let store = Store::options().durability(Durability::Buffered).open(dir.path().join(name))?;
    Ok(store.log_with(name, Config::new().segment_bytes(1 << 30).set("flush.ms", i64::MAX))?)
}

fn events(records: u32, batches: u32) -> Vec<Vec<Event>> {
    let mut corpus = Corpus::default();
    (0..batches).map(|_| (0..records).flat_map(|_| corpus.batch(ONE_RECORD)).collect()).collect()
}

fn write(log: &Log, batches: &[Vec<Event>]) -> Result<u64> {
    for events in batches {
        log.append(events.iter().map(|Event { key, value, headers: [one, two], .. }| {
            Record::new(key, value).header(one.0, &one.1).header(two.0, &two.1)
        }))?;
    }
    Ok(log.end_offset())
}

/// The baseline encodes into reused buffers, appends and advances the high watermark.
fn append<const RECORDS: u32, const BATCHES: u32>(
    bench: &Bench,
    name: &'static str,
) -> Result<Outcome> {
    let dir = LogDir::new(name)?;
    let (log, other) = (open(&dir, "store")?, open(&dir, "baseline")?);
    let (raw, settings) = (other.raw(), BatchSettings::new(Offset::new(0)));
    let (mut builder, mut batch) = (BatchBuilder::new(settings), Vec::new());
    let batches = events(RECORDS, BATCHES);
    let baseline = || {
        for events in &batches {
            builder.reset(settings);
            let record = SimpleRecord::new().timestamp(SystemClock.now());
            for Event { key, value, headers, .. } in events {
                let headers = headers
                    .each_ref()
                    .map(|it| Header::new(it.0.as_bytes(), Some(it.1.as_bytes())));
                builder.append(
                    &record.key(key.as_bytes()).value(value.as_bytes()).headers(&headers),
                )?;
            }
            builder.finish()?.clone_into(&mut batch);
            raw.append_as_leader(&mut batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
            raw.hosting().raise_high_watermark(raw.log_end_offset())?;
        }
        Ok(other.end_offset())
    };
    let work = (f64::from(RECORDS * BATCHES) / 1e6, "M/s");
    bench.fewer(3).pair(name, work, TARGET, || write(&log, &batches), baseline)
}

fn scan_borrowed(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let store: Scan = |log, bytes| Ok(log.scan(.., |record| *bytes += size(record.value))?);
    scan(bench, name, store, |log, bytes| {
        log.raw().reader(committed()).visit(|record| {
            *bytes += size(record.value);
            ControlFlow::<()>::Continue(())
        })?;
        Ok(())
    })
}

fn scan_owned(bench: &Bench, name: &'static str) -> Result<Outcome> {
    let store: Scan = |log, bytes| {
        for record in log.records(..) {
            *bytes += size(record?.value.as_deref());
        }
        Ok(())
    };
    scan(bench, name, store, |log, bytes| {
        for record in log.raw().reader(committed()) {
            *bytes += size(record?.value.as_deref());
        }
        Ok(())
    })
}

/// Reads a whole log and adds up the value sizes.
type Scan = fn(&Log, &mut u64) -> Result<()>;

fn scan(bench: &Bench, name: &'static str, store: Scan, baseline: Scan) -> Result<Outcome> {
    let dir = LogDir::new(name)?;
    let log = open(&dir, "store")?;
    let batches = events(100, SCAN_RECORDS / 100);
    write(&log, &batches)?;
    let expected: u64 = batches.iter().flatten().map(|event| event.value.len() as u64).sum();
    let run = |scan: Scan| {
        let mut bytes = 0;
        scan(&log, &mut bytes)?;
        ensure!(bytes == expected, "{name} read {bytes} of {expected} bytes");
        Ok(bytes)
    };
    let work = (f64::from(SCAN_RECORDS) / 1e6, "M/s");
    bench.fewer(3).pair(name, work, TARGET, || run(store), || run(baseline))
}

fn committed() -> ReadOptions {
    ReadOptions::new().isolation(Isolation::TxnCommitted)
}

fn size(value: Option<&[u8]>) -> u64 {
    black_box(value).map_or(0, |value| value.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::{BENCHES, Bench};

    #[test]
    fn every_benchmark_runs() {
        for (name, run) in BENCHES {
            assert!(run(&Bench::new(0).fewer(200), name).unwrap().line().contains(name));
        }
    }
}
