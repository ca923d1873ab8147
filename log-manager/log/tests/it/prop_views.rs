//! No sequence of safe calls invalidates a view, slice or index that the caller has kept.
//!
//! A batch is a function of its offset, so every result can be checked, however stale it is.

mod kept;

use std::collections::BTreeSet;
use std::error::Error;
use std::fs::{self, File};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log::tasks::Inline;
use alluvium_log::{Copies, Isolation, Log};
use alluvium_node::LogConfig;
use alluvium_record_format::Offset;
use alluvium_recovery::evidence::Evidence;
use alluvium_recovery::{LoadConfig, ProducerStateConfig, ScanConfig, load, plan};
use alluvium_segment::{
    ActiveSegment, Birth, DirLock, FilePool, Io, PartitionDir, Segment, SegmentConfig,
};
use alluvium_sparse_index::{DirClaim, OffsetIndexFile, TimeIndexFile, TransactionIndexFile};
use fastrand::Rng;
use tempfile::TempDir;

use self::kept::{Kept, batches};
use crate::batches::NOW;

/// A refused call is as valid as a successful one.
type Outcome<T = ()> = Result<T, Box<dyn Error>>;
type Call = (&'static str, fn(&mut Program) -> Outcome);

const CONFIG: SegmentConfig = SegmentConfig::new().index_interval_bytes(1);

const LOG_CALLS: &[Call] = &[
    ("log append", Program::append_to_log),
    ("log append", Program::append_to_log),
    ("log roll", |it| Ok(it.log()?.roll().map(drop)?)),
    ("log truncate", |it| {
        let log = it.log()?;
        log.truncate_to(it.offset())?;
        // The checks compute positions from offsets, so no segment may continue after a gap.
        if log.serving().segment_list().1.last().unwrap().next_offset()? < log.log_end_offset() {
            log.roll()?;
        }
        Ok(())
    }),
    ("log resume point", |it| Ok(it.log()?.hosting().advance_resume_point().map(drop)?)),
    ("log idle", |it| it.log().map(|log| _ = [(); 2].map(|()| log.hosting().close_unused_files()))),
    ("log close", |it| Ok(it.log.take().ok_or("no log")?.close().map(drop)?)),
    ("log trim", |it| {
        let log = it.log()?;
        log.advance_high_watermark()?;
        log.delete_records(Some(it.offset()))?;
        Ok(log.hosting().delete_segments_below_start().map(drop)?)
    }),
    ("log reset", |it| Ok(it.log()?.truncate_fully_and_start_at(it.offset(), None)?)),
];

const SEGMENT_CALLS: &[Call] = &[
    ("append", |it| {
        let (count, active) = (it.rng.i64(1..1500), it.active()?);
        Ok(active.append(&batches(active.next_offset(), count)).map(drop)?)
    }),
    ("truncate", |it| {
        let offset = it.offset();
        Ok(it.active()?.truncate_to(offset, NOW).map(drop)?)
    }),
    ("seal", |it| Ok(it.active.take().ok_or("no writer")?.seal().map(drop)?)),
    ("release", |it| Ok(it.active()?.release_indexes()?)),
    ("rebuild", |it| Ok(it.segment()?.rebuild_indexes().map(drop)?)),
    ("recover", |it| Ok(it.segment()?.recover().map(drop)?)),
    ("load", Program::load),
    ("load", Program::load),
];

const FILE_CALLS: &[Call] = &[
    ("crash", Program::crash),
    ("index writer", Program::shorten_index),
    ("wrong index type", |it| {
        it.drop_handles();
        let (path, base) = it.file("index")?;
        Ok(TransactionIndexFile::unwritten(&path, base, Vec::new()).reset()?)
    }),
    ("io truncate", |it| {
        let (path, _) = it.file("timeindex")?;
        Ok(Io::new().set_len(&Io::new().open(&path, true)?, &|| path.clone(), 0)?)
    }),
    ("io discard", |it| Ok(Io::new().discard(&it.file("index")?.0)?)),
    ("foreign claim", |it| {
        let other = it.path().with_extension("other");
        DirClaim::acquire(other.clone()).unwrap().renamed(&other, &it.path());
        let is_open = it.log.is_some() || it.dir.is_some();
        assert!(!is_open || PartitionDir::open(&it.path(), &it.lock, &it.pool).is_err());
        Ok(())
    }),
];

#[test]
fn every_view_slice_and_index_stays_readable() {
    if testkit::child::delegate("prop_views::every_view_slice_and_index_stays_readable") {
        return;
    }
    let first: u64 = std::env::var("MODEL_SEED").map_or(1, |it| it.parse().unwrap());
    let groups = [LOG_CALLS, SEGMENT_CALLS, FILE_CALLS];
    let mut unproven: BTreeSet<_> = groups.concat().iter().map(|it| it.0).collect();
    // The last seed truncates a log inside a gap.
    for seed in (first..first + 24).chain([677_775]) {
        let (mut program, mut group) = (Program::new(seed), LOG_CALLS);
        program.append_to_log().unwrap();
        for _ in 0..50 {
            program.keep_views();
            // Only every other program changes files by their paths.
            if program.rng.u8(..3) == 0 {
                group = groups[program.rng.usize(..2 + usize::from(seed % 2 == 0))];
            }
            let (name, call) = program.rng.choice(group).unwrap();
            let outcome = call(&mut program);
            eprintln!("seed {seed}: {name}: {outcome:?}");
            unproven.retain(|it| it != name || outcome.is_err());
            program.kept.check();
        }
    }
    assert!(unproven.is_empty(), "these calls never succeeded: {unproven:?}");
}

/// A program that uses one partition, through a `Log` or through the lower crates.
struct Program {
    rng: Rng,
    kept: Kept,
    log: Option<Log>,
    active: Option<ActiveSegment>,
    segments: Vec<Arc<Segment>>,
    dir: Option<Arc<PartitionDir>>,
    /// The last known log end offset.
    end: i64,
    pool: Arc<FilePool>,
    lock: DirLock,
    _root: TempDir,
}

impl Program {
    fn new(seed: u64) -> Self {
        let (mut rng, root) = (Rng::with_seed(seed), tempfile::tempdir().unwrap());
        Self {
            pool: FilePool::with_bounds(16, rng.usize(1..12), Io::new()),
            rng,
            kept: Kept::default(),
            log: None,
            active: None,
            segments: Vec::new(),
            dir: None,
            end: 0,
            lock: DirLock::acquire(root.path()).unwrap(),
            _root: root,
        }
    }

    fn keep_views(&mut self) {
        let of_log = self.log.iter().flat_map(|it| it.cleaning().view()).flat_map(|it| it.segments);
        let active = self.active.iter().map(|it| Arc::clone(it.segment()));
        for segment in of_log.chain(self.segments.clone()).chain(active) {
            self.end = segment.next_offset().map_or(self.end, Offset::get);
            self.kept.add_segment(&segment);
        }
        let offset = self.offset();
        let fetched = self.log.iter().flat_map(|it| it.read(offset, 500, Isolation::LogEnd, true));
        fetched.filter_map(|it| it.slice).for_each(|it| self.kept.add_slice(it));
    }

    fn append_to_log(&mut self) -> Outcome {
        let log = self.log()?;
        let bytes = batches(log.log_end_offset(), self.rng.i64(600..1500));
        Ok(log.append_as_follower(&bytes, 0.into()).map(drop)?)
    }

    /// Loads the directory while the earlier segments are alive. Each option is set or not.
    fn load(&mut self) -> Outcome {
        const OPTIONS: &[fn(LoadConfig, &mut Program) -> LoadConfig] = &[
            |config, _| config.segment(CONFIG),
            |config, _| config.producers(ProducerStateConfig::default()),
            |config, it| {
                config.scan(ScanConfig::new().threads(it.rng.usize(..3)).chunk_bytes(8192))
            },
            |config, it| config.clean_shutdown(it.rng.bool()),
            |config, it| config.tiered(it.rng.bool()),
            |config, it| config.rebuild_indexes(it.rng.bool()),
            |config, it| config.copies(it.copies()),
            |config, it| config.defer_writes(it.rng.bool()),
            |config, it| config.defer_empty_snapshot(it.rng.bool()),
            |config, it| config.recovery_point(it.offset()),
            |config, it| config.start_if_empty(it.offset()),
            |config, it| config.gapless_from(Some(it.offset())),
            |config, it| config.evidence(&Evidence::read(&Io::new(), &it.path()).unwrap()),
            |config, it| config.log_start_offset(it.offset()),
            |config, it| config.full_scan(it.rng.bool()),
        ];
        let (dir, progress) = (self.dir()?, &mut |_| ControlFlow::Continue(()));
        self.active = None;
        let config = OPTIONS.iter().fold(LoadConfig::new(NOW), |config, set| {
            if self.rng.bool() { set(config, self) } else { config }
        });
        if self.rng.u8(..4) == 0 {
            return Ok(plan(&dir, &config, progress)?.apply(&dir).map(drop)?);
        }
        self.segments = load(&dir, &config, progress)?.segments;
        Ok(())
    }

    /// Loses the end of the last segment, so that recovery must shorten its indexes.
    fn crash(&mut self) -> Outcome {
        self.drop_handles();
        let file = File::options().write(true).open(self.file("log")?.0)?;
        file.set_len(self.rng.u64(..=file.metadata()?.len()))?;
        self.load()
    }

    fn shorten_index(&mut self) -> Outcome {
        if self.rng.bool() {
            self.drop_handles();
        }
        let (path, base) = self.file("index")?;
        let paths = [path.with_extension("timeindex"), path];
        let times = TimeIndexFile::open_or_create(&paths[0], base, 1 << 20)?;
        let offsets = OffsetIndexFile::open_or_create(&paths[1], base, 1 << 20)?;
        offsets.truncate_to(self.offset()).and_then(|()| offsets.trim_to_valid_size())?;
        times.truncate_to(self.offset()).and_then(|()| times.trim_to_valid_size())?;
        self.kept.add_indexes(offsets, times);
        // The kept indexes lock their files, so the partition continues with copies.
        for path in paths {
            let bytes = fs::read(&path)?;
            fs::remove_file(&path).and_then(|()| fs::write(path, bytes))?;
        }
        Ok(())
    }

    fn log(&mut self) -> Outcome<Log> {
        if let Some(log) = self.log.clone().filter(|it| it.hosting().check_open().is_ok()) {
            return Ok(log);
        }
        self.drop_handles();
        let options = Log::options()
            .config(LogConfig::from_properties([("index.interval.bytes", "1")])?)
            .lock(self.lock.clone())
            .pool(Arc::clone(&self.pool))
            .background(Arc::new(Inline::default()))
            .recovery_budget_bytes(None)
            .copies(self.copies());
        let log = options.open(self.path())?;
        Ok(self.log.insert(log).clone())
    }

    fn dir(&mut self) -> Outcome<Arc<PartitionDir>> {
        self.log = None;
        let open = || PartitionDir::open(&self.path(), &self.lock, &self.pool);
        let dir = self.dir.clone().map_or_else(open, Ok)?;
        Ok(Arc::clone(self.dir.insert(dir)))
    }

    /// Opens the last segment.
    fn segment(&mut self) -> Outcome<Arc<Segment>> {
        Ok(Segment::open(&self.dir()?, self.file("log")?.1, CONFIG)?)
    }

    fn active(&mut self) -> Outcome<&mut ActiveSegment> {
        let active = match self.active.take() {
            Some(active) => active,
            None => ActiveSegment::reopen(self.segment()?, CONFIG, Birth::default())?,
        };
        Ok(self.active.insert(active))
    }

    fn drop_handles(&mut self) {
        (self.log, self.active, self.segments, self.dir) = Default::default();
    }

    /// Returns a file of the last segment, and its base offset.
    fn file(&self, extension: &str) -> Outcome<(PathBuf, Offset)> {
        let bases = PartitionDir::read_only(&self.path(), &self.pool).base_offsets()?;
        let base = *bases.last().ok_or("no segment")?;
        Ok((self.path().join(format!("{:020}.{extension}", base.get())), base))
    }

    fn path(&self) -> PathBuf {
        self.lock.dir().join("t-0")
    }

    fn offset(&mut self) -> Offset {
        Offset::new(self.rng.i64((self.end - 1500).max(0)..=self.end))
    }

    fn copies(&mut self) -> Copies {
        [Copies::Sole, Copies::Replicated, Copies::Undeclared][self.rng.usize(..3)]
    }
}
