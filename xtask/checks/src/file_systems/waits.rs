//! Appends that ask for no sync must finish while their disk completes no request.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{
    Copies, Durability, Isolation, LeaderRequest, Log, LogConfig, OffsetQuery,
};
use alluvium_platform::blocking;
use alluvium_platform::cache::Loader;
use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, SimpleRecord, Timestamp};
use alluvium_segment::page_cache;
use anyhow::{Context, Result, ensure};
use xtask_rig::device::Device;
use xtask_rig::wait::within;

use super::value;

/// Long enough for preallocation.
const SEGMENT_BYTES: u64 = 20 << 20;
/// Large enough for an entry in both indexes.
const VALUE_BYTES: usize = 5000;
const START: i64 = 1_760_000_000_000;

type Case = fn(&Fixture<'_>) -> Result<()>;

const CASES: [(&str, Case); 6] = [
    ("a roll", roll),
    ("a crash after a roll", crash_after_roll),
    ("growing indexes", grow_indexes),
    ("a cold lookup", |it| with_cold_reader(it, look_up)),
    ("a cold time lookup", |it| with_cold_reader(it, look_up_time)),
    ("a cold fetch", |it| with_cold_reader(it, load)),
];

pub(super) fn run(file_system: &str) -> Result<()> {
    // A periodic commit of the journal could block any write.
    let options = if file_system == "xfs" { "defaults" } else { "commit=300" };
    let device = Device::mount_with(file_system, options)?;
    let mut failures = Vec::new();
    for (number, (name, case)) in CASES.into_iter().enumerate() {
        let fixture = Fixture::open(&device, &format!("case{number}"))?;
        failures.extend(case(&fixture).err().map(|error| format!("{name}: {error:#}")));
        fixture.log.close()?;
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// An only copy whose background tasks run only on request.
struct Fixture<'a> {
    device: &'a Device,
    log: Log,
    tasks: Arc<TaskQueue>,
}

impl<'a> Fixture<'a> {
    fn open(device: &'a Device, topic: &str) -> Result<Self> {
        let clock = Arc::new(ManualClock::new(Timestamp::new(START)));
        let tasks = Arc::new(TaskQueue::new(clock.clone()));
        let config = LogConfig::builder().segment_bytes(SEGMENT_BYTES.try_into()?).build()?;
        let options = Log::options()
            .durability(Durability::PageCache)
            .config(config)
            .copies(Copies::Sole)
            .clock(clock);
        let options = options.background(tasks.clone()).recovery_budget_bytes(None);
        let log = options.open(device.root().join(format!("{topic}-0")))?;
        Ok(Self { device, log, tasks })
    }

    /// Appends batches with increasing timestamps.
    fn append(&self, count: u64) -> Result<()> {
        for _ in 0..count {
            let offset = self.log.log_end_offset().get();
            let value = value(offset.try_into()?, VALUE_BYTES);
            let mut batch = BatchBuilder::new(BatchSettings::default());
            let time = Timestamp::new(START + offset);
            batch.append(&SimpleRecord::new().timestamp(time).value(&value))?;
            let request = LeaderRequest::new(LeaderEpoch::new(0));
            self.log.append_as_leader(&mut batch.finish()?.to_vec(), request)?;
        }
        Ok(())
    }

    fn fill(&self, bytes: u64) -> Result<()> {
        while self.log.size_bytes() < bytes {
            self.append(1)?;
        }
        self.tasks.run_due();
        self.device.sync()
    }

    /// Appends while the disk is paused, after `reader` has begun to wait for it.
    fn append_paused(&self, count: u64, reader: Option<Case>) -> Result<()> {
        thread::scope(|scope| {
            let (reader, appends, finished) = self.device.paused(|| {
                let reader = reader.map(|read| scope.spawn(move || read(self)));
                thread::sleep(Duration::from_millis(300));
                let appends = scope.spawn(|| self.append(count));
                let finished = within(Duration::from_secs(5), "the appends", || {
                    ensure!(appends.is_finished(), "they wait for the disk");
                    let is_cold = reader.as_ref().is_none_or(|it| !it.is_finished());
                    ensure!(is_cold, "the reader did not need the disk");
                    Ok(())
                });
                (reader, appends, finished)
            });
            for thread in reader.into_iter().chain([appends]) {
                thread.join().ok().context("a thread panicked")??;
            }
            finished
        })
    }

    /// Checks that the first segment has no blocks past its end.
    fn check_trimmed(&self) -> Result<()> {
        let sealed = self.first_file()?.metadata()?;
        let spare = (sealed.blocks() * 512).saturating_sub(sealed.len());
        ensure!(spare < 64 << 10, "the flush has left {spare} preallocated bytes");
        Ok(())
    }

    fn first_file(&self) -> Result<File> {
        Ok(File::open(self.log.dir().path().join(format!("{:020}.log", 0)))?)
    }
}

fn roll(fixture: &Fixture<'_>) -> Result<()> {
    fixture.fill(SEGMENT_BYTES - (1 << 20))?;
    fixture.append_paused(400, None)?;
    ensure!(fixture.log.segments().len() == 2, "the log did not roll");
    fixture.tasks.run_due();
    fixture.check_trimmed()
}

fn crash_after_roll(fixture: &Fixture<'_>) -> Result<()> {
    let crashed = Fixture::open(fixture.device, "crashed")?;
    crashed.fill(SEGMENT_BYTES - (1 << 20))?;
    crashed.append(400)?;
    crashed.log.hosting().abandon();
    drop(crashed);
    let recovered = Fixture::open(fixture.device, "crashed")?;
    recovered.log.close()?;
    recovered.check_trimmed()
}

fn grow_indexes(fixture: &Fixture<'_>) -> Result<()> {
    fixture.fill(1 << 20)?;
    fixture.append_paused(3300, None)
}

fn with_cold_reader(fixture: &Fixture<'_>, read: Case) -> Result<()> {
    fixture.fill(8 << 20)?;
    page_cache::drop_pages(&fixture.first_file()?, &(0..4 << 20))?;
    fixture.append_paused(10, Some(read))
}

/// Finds a batch as the broker's runtime threads do.
fn look_up(fixture: &Fixture<'_>) -> Result<()> {
    let read = || fixture.log.read(100.into(), 1 << 20, Isolation::LogEnd, true);
    Ok(blocking::with_handler(|wait| wait(), read).map(drop)?)
}

/// Finds a timestamp as the broker's `ListOffsets` does.
fn look_up_time(fixture: &Fixture<'_>) -> Result<()> {
    let read = || fixture.log.offset_for(OffsetQuery::AtOrAfter(Timestamp::new(START + 100)));
    Ok(blocking::with_handler(|wait| wait(), read).map(drop)?)
}

/// Loads a slice as `SocketSender` does.
fn load(fixture: &Fixture<'_>) -> Result<()> {
    Ok(Loader::new().load(&fixture.first_file()?, 0..1 << 20)?)
}
