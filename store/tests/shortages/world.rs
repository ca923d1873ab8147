//! A store with all its background work running, and the model that it must match.

mod calls;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, thread};

use alluvium_store::{Config, ErrorKind, Options, Record, Result, Store};

use self::calls::{JOBS, Offsets, RAFT, RING};

/// Has size retention.
const QUEUE: &str = "queue";
/// Has size retention and transactions.
const LEDGER: &str = "ledger";
/// Is compacted.
const TABLE: &str = "table";
/// Is created and deleted.
const SCRATCH: &str = "scratch";

const SEGMENT_BYTES: usize = 1500;
const RETAINED_BYTES: u64 = 4000;

type Entry = (String, String);

pub(crate) type Step = fn(&mut World) -> Result<()>;

/// Each step either succeeds or leaves the model's records and configs as they were. A trim or
/// a truncation that fails is repeated.
pub(crate) const STEPS: [(&str, Step); 20] = [
    ("append", |world| world.append(QUEUE, 4)),
    ("append to a table", |world| world.append(TABLE, 4)),
    ("commit", |world| world.transact(true)),
    ("abort", |world| world.transact(false)),
    ("read", World::read),
    ("sync", |world| world.append(QUEUE, 1).and_then(|()| world.store().log(QUEUE)?.sync())),
    ("reconfigure", World::reconfigure),
    ("create and delete", World::create_and_delete),
    ("maintain", |world| world.append(TABLE, 4).and_then(|()| world.store().run_maintenance())),
    ("idle", |world| world.append(QUEUE, 4).map(|()| thread::sleep(Duration::from_millis(10)))),
    ("trim", World::trim),
    ("truncate", |world| world.truncate(2)),
    ("split a batch", |world| world.truncate(1)),
    ("restart", World::restart),
    ("consume", World::consume),
    ("add and delete a consumer", World::add_and_delete_consumer),
    ("write atomically", World::write_atomically),
    ("append at the cap", World::append_at_cap),
    ("back up", World::back_up),
    ("reopen", World::reopen),
];

pub(crate) fn step_named(name: &str) -> Step {
    STEPS.iter().find(|it| it.0 == name).expect(name).1
}

pub(crate) struct World {
    dir: PathBuf,
    options: Options,
    /// `None` after a failed reopen.
    store: Option<Store>,
    random: fastrand::Rng,
    /// The acknowledged records of each log that exists.
    logs: BTreeMap<&'static str, BTreeMap<u64, Entry>>,
    retained_bytes: u64,
    offsets: Offsets,
    /// The model at the instant of a backup that has not been checked.
    backed_up: Option<BTreeMap<&'static str, BTreeMap<u64, Entry>>>,
}

impl World {
    pub(crate) fn new(dir: &Path, options: Options, seed: u64) -> Self {
        let options = options.maintenance_interval(Duration::from_millis(4));
        let store = options.open(dir.join("store")).unwrap();
        store.log_with(QUEUE, limited(RETAINED_BYTES)).unwrap();
        store.log_with(LEDGER, limited(RETAINED_BYTES)).unwrap();
        store.log_with(TABLE, small(Config::compacted())).unwrap();
        calls::create_logs(&store);
        Self {
            dir: dir.into(),
            options,
            store: Some(store),
            random: fastrand::Rng::with_seed(seed),
            logs: [QUEUE, LEDGER, TABLE, RAFT, JOBS, RING]
                .map(|name| (name, BTreeMap::new()))
                .into(),
            retained_bytes: RETAINED_BYTES,
            offsets: Offsets::default(),
            backed_up: None,
        }
    }

    pub(crate) fn store(&self) -> &Store {
        self.store.as_ref().unwrap()
    }

    /// Waits until the background work has caught up by itself, then compares with the model.
    pub(crate) fn check(&mut self) {
        if self.store.is_none() {
            self.store = Some(self.options.open(self.dir.join("store")).unwrap());
        }
        let deadline = Instant::now() + Duration::from_secs(60);
        while let Some(problem) = self.problem() {
            let report = self.store().recovery_report();
            assert!(Instant::now() < deadline, "no recovery: {problem}\n{report:?}");
            thread::sleep(Duration::from_millis(1));
        }
        self.repeat_failed_edit();
        self.compare_offsets();
        compare(self.store(), &self.logs);
        let config = self.store().log(QUEUE).unwrap().raw().config();
        assert_eq!(config.retention_bytes(), Some(self.retained_bytes));
        let backup = self.dir.join("backup");
        assert_eq!(backup.exists(), self.backed_up.is_some());
        if let Some(logs) = self.backed_up.take() {
            compare(&Store::open(&backup).unwrap(), &logs);
            fs::remove_dir_all(backup).unwrap();
        }
        for (name, model) in &mut self.logs {
            let start = self.store.as_ref().unwrap().log(name).unwrap().start_offset();
            *model = model.split_off(&start);
        }
    }

    /// Returns what the background work has yet to do.
    fn problem(&self) -> Option<String> {
        let mut health = self.store().health();
        assert!(health.failure.is_none() && health.unavailable_logs.is_empty(), "{health}");
        let logs = [LEDGER, RAFT].map(|name| self.store().log(name).unwrap());
        // The workload trims past its own consumers, which `health` must report.
        for it in
            health.logs.iter_mut().filter(|it| it.name == RAFT).flat_map(|it| &mut it.consumers)
        {
            let is_reported = std::mem::take(&mut it.has_lost_records);
            if is_reported != (it.position < logs[1].start_offset()) {
                return Some(format!("{it:?} is misreported"));
            }
        }
        if !health.is_healthy() || health.pending_remote_deletions > 0 {
            return Some(format!("{health:?}"));
        }
        if logs.iter().any(|log| log.raw().last_stable_offset() != log.raw().log_end_offset()) {
            return Some("a transaction blocks readers".into());
        }
        // The next reopen would load it.
        if !self.logs.contains_key(SCRATCH) && self.dir.join("store/scratch-0").exists() {
            return Some("a log that was not created has a directory".into());
        }
        leftover(&self.dir.join("store")).map(|path| format!("{} remains", path.display()))
    }

    fn entry(&mut self) -> Entry {
        let len = self.random.usize(SEGMENT_BYTES / 8..SEGMENT_BYTES / 2);
        (self.random.u8(..4).to_string(), format!("{:-<len$}", self.random.u64(..)))
    }

    fn append(&mut self, name: &'static str, count: usize) -> Result<()> {
        let log = self.store().log(name)?;
        for _ in 0..count {
            let (key, value) = self.entry();
            let offset = log.append([Record::new(&*key, &*value)])?;
            self.acknowledge(name, offset, (key, value));
        }
        Ok(())
    }

    fn acknowledge(&mut self, name: &'static str, offset: u64, entry: Entry) {
        let model = self.logs.get_mut(name).unwrap();
        assert!(
            model.last_key_value().is_none_or(|(last, _)| *last < offset),
            "{offset} is reused"
        );
        model.insert(offset, entry);
    }

    fn transact(&mut self, commits: bool) -> Result<()> {
        let mut transaction = self.store().log(LEDGER)?.transaction();
        let mut written = Vec::new();
        for _ in 0..3 {
            let (key, value) = self.entry();
            written.push((transaction.append([Record::new(&*key, &*value)])?, (key, value)));
        }
        if !commits {
            return transaction.abort();
        }
        transaction.commit()?;
        for (offset, entry) in written {
            self.acknowledge(LEDGER, offset, entry);
        }
        Ok(())
    }

    fn read(&mut self) -> Result<()> {
        for (name, model) in &self.logs {
            let log = self.store().log(name)?;
            log.offset_at(UNIX_EPOCH + Duration::from_secs(1)).map(drop).or_else(overtaken)?;
            read_and_compare(self.store(), name, model).or_else(overtaken)?;
        }
        Ok(())
    }

    fn reconfigure(&mut self) -> Result<()> {
        let bytes = RETAINED_BYTES + self.random.u64(..100);
        self.store().log_with(QUEUE, limited(bytes))?;
        self.retained_bytes = bytes;
        Ok(())
    }

    fn create_and_delete(&mut self) -> Result<()> {
        self.store().log_with(SCRATCH, small(Config::new()))?;
        self.logs.entry(SCRATCH).or_default();
        self.append(SCRATCH, 4)?;
        self.store().delete_log(SCRATCH)?;
        self.logs.remove(SCRATCH);
        Ok(())
    }

    fn back_up(&mut self) -> Result<()> {
        self.store().backup(self.dir.join("backup"))?;
        self.backed_up = Some(self.logs.clone());
        Ok(())
    }

    fn reopen(&mut self) -> Result<()> {
        self.store.take().unwrap().close()?;
        self.store = Some(self.options.open(self.dir.join("store"))?);
        Ok(())
    }
}

fn small(config: Config) -> Config {
    config.set("internal.segment.bytes", SEGMENT_BYTES).flush_interval(Duration::from_millis(3))
}

fn limited(bytes: u64) -> Config {
    small(Config::new()).retention_bytes(bytes)
}

/// Accepts the error of a reader that retention has overtaken.
fn overtaken(error: alluvium_store::Error) -> Result<()> {
    if error.kind() == ErrorKind::OutOfRange { Ok(()) } else { Err(error) }
}

fn compare(store: &Store, logs: &BTreeMap<&str, BTreeMap<u64, Entry>>) {
    assert_eq!(store.log_names(), logs.keys().copied().collect::<Vec<_>>());
    for (name, model) in logs {
        while let Err(error) = read_and_compare(store, name, model) {
            overtaken(error).unwrap();
        }
    }
}

fn read_and_compare(store: &Store, name: &str, model: &BTreeMap<u64, Entry>) -> Result<()> {
    let log = store.log(name)?;
    let start = log.start_offset();
    let mut found = BTreeMap::new();
    for record in log.records(start..) {
        let record = record?;
        let entry = (record.key_str().unwrap().into(), record.value_str().unwrap().into());
        assert_eq!(model.get(&record.offset), Some(&entry), "{name} at {}", record.offset);
        found.insert(record.offset, entry);
    }
    if name == TABLE {
        let latest = |records: &BTreeMap<u64, Entry>| -> BTreeMap<_, _> {
            records.iter().map(|(offset, (key, _))| (key.clone(), *offset)).collect()
        };
        assert_eq!(latest(&found), latest(model));
        return Ok(());
    }
    let offsets = |records: &BTreeMap<u64, Entry>| -> Vec<u64> {
        records.range(start..).map(|(offset, _)| *offset).collect()
    };
    assert_eq!(offsets(&found), offsets(model), "{name}");
    if [RAFT, JOBS].contains(&name) {
        return Ok(());
    }
    // No batch is larger than a segment, so retention keeps at least this many.
    let retained = RETAINED_BYTES / SEGMENT_BYTES as u64;
    assert!(start == 0 || (name != SCRATCH && log.end_offset() - start > retained), "{log:?}");
    Ok(())
}

/// Returns a file that only unfinished work needs.
fn leftover(dir: &Path) -> Option<PathBuf> {
    fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path()).find_map(|path| {
        let name = path.to_str().unwrap();
        let suffixes = [".cleaned", ".swap", ".deleted", "-delete"];
        suffixes
            .iter()
            .any(|it| name.ends_with(it))
            .then(|| path.clone())
            .or_else(|| leftover(&path))
    })
}
