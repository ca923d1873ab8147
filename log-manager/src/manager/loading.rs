//! Loads the logs of all log directories in parallel.

use std::collections::HashSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use alluvium_log::hosting::parallel_map;
use alluvium_log::{Log, LogError, hosting};
use alluvium_node::LogDir;
use alluvium_recovery::evidence::StartFile;
use alluvium_recovery::{DurableOffset, LoadReport, MetaProperties, TopicPartition};
use alluvium_segment::{PartitionDirName, PartitionDirState, files, validate_topic};
use parking_lot::Mutex;

use super::configs::{Decided, Decisions};
use super::data_dir::DataDir;
use super::deferred::Defer;
use super::options::OnProgress;
use super::{DirReport, Hosted, ManagerError, Shared, StartProgress, StartReport};
use crate::gate::CleanerPause;

/// One log to load.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) path: PathBuf,
    pub(super) partition: TopicPartition,
    pub(super) is_future: bool,
}

/// The outcome of loading a log.
enum Outcome {
    /// Has the log's config, unless it must be decided again.
    Loaded(LoadReport, Option<(PathBuf, Decided)>),
    Failed(Arc<LogError>),
    /// The whole log directory went offline.
    DirFailed,
}

/// Logs the progress of a long startup, at most once a second.
struct LoadProgress {
    total: usize,
    loaded: usize,
    logged_at: Instant,
}

impl LoadProgress {
    fn advance(&mut self, dir: &DataDir) {
        self.loaded += 1;
        if self.logged_at.elapsed() >= Duration::from_secs(1) {
            self.logged_at = Instant::now();
            tracing::info!(dir = %dir.path().display(), "Loaded {} of {} logs", self.loaded, self.total);
        }
    }
}

impl Shared {
    /// Loads all directories concurrently, each with `num.recovery.threads.per.data.dir` threads.
    /// Then stores the configs of their logs.
    pub(super) fn load_all(
        &self,
        report: &mut StartReport,
        on_progress: Option<&OnProgress>,
        defer: Option<&Defer>,
    ) -> Result<(), ManagerError> {
        let live = self.dirs.iter().zip(&mut report.dirs).filter(|(dir, _)| dir.is_live());
        let load = |(dir, dir_report)| self.load_dir(dir, dir_report, on_progress, defer);
        let mut decisions = Decisions::new();
        for of_dir in parallel_map(live, self.dirs.len(), load) {
            decisions.extend(of_dir?);
        }
        if let Some(journal) = self.journal() {
            // Spares each log its own syncs before its first commit, which repeats a failed one.
            drop(
                journal
                    .disk()
                    .start_logs(&self.logs.iter().map(|it| it.log.clone()).collect::<Vec<_>>()),
            );
        }
        self.settle_configs(report, &decisions);
        Ok(())
    }

    /// Marks the partitions in failed directories as offline, as far as they can be listed.
    pub(super) fn name_offline(&self) {
        for dir in self.dirs.iter().filter(|dir| !dir.is_live()) {
            let entries = fs::read_dir(dir.path()).into_iter().flatten().flatten();
            for entry in entries {
                let name = entry.file_name().to_string_lossy().into_owned();
                let parsed = PartitionDirName::parse(&name).filter(|_| !is_reserved_dir(&name));
                let Some(name) = parsed else { continue };
                let partition = TopicPartition::new(name.topic, name.partition);
                match name.state {
                    PartitionDirState::Current => {
                        self.offline.insert(partition, Arc::clone(dir));
                    }
                    PartitionDirState::Future(_) => {
                        self.offline_futures.insert(partition.clone());
                        self.hold_if_moving(&partition);
                    }
                    _ => {}
                }
            }
        }
    }

    fn load_dir(
        &self,
        dir: &Arc<DataDir>,
        report: &mut DirReport,
        on_progress: Option<&OnProgress>,
        defer: Option<&Defer>,
    ) -> Result<Vec<(PathBuf, Decided)>, ManagerError> {
        let io = self.pool.io();
        report.bad_checkpoints = dir.read_checkpoints(io);
        let jobs = match self.list(dir, report) {
            Ok(jobs) => jobs,
            Err(source) => {
                dir.fail(hosting::directory_error(dir.path().to_path_buf(), source));
                return Ok(Vec::new());
            }
        };
        let notify = |progress: StartProgress| {
            if let Some(notify) = on_progress {
                notify(progress);
            }
        };
        notify(StartProgress::Found { dir: dir.path().to_path_buf(), logs: jobs.len() });
        crate::metrics::to_load(jobs.len());
        let progress =
            Mutex::new(LoadProgress { total: jobs.len(), loaded: 0, logged_at: Instant::now() });
        let outcomes = parallel_map(jobs, self.config.recovery_threads() as usize, |job| {
            if !dir.is_live() {
                self.set_offline(&job, dir);
                crate::metrics::loaded();
                return Ok((job.partition, Outcome::DirFailed));
            }
            let name = job.partition.to_string();
            let outcome = if defer.is_some_and(|it| self.try_defer(dir, &job, it)) {
                Ok((job.partition, Outcome::Loaded(LoadReport::default(), None)))
            } else {
                self.load(dir, job)
            };
            crate::metrics::loaded();
            progress.lock().advance(dir);
            notify(StartProgress::Loaded { dir: dir.path().to_path_buf(), name });
            outcome
        });
        let mut refused = Ok(());
        let mut decisions = Vec::new();
        for outcome in outcomes {
            match outcome {
                Ok((partition, Outcome::Loaded(loaded, decided))) => {
                    report.loaded.push((partition, loaded));
                    decisions.extend(decided);
                }
                Ok((partition, Outcome::Failed(why))) => report.not_loaded.push((partition, why)),
                Ok((_, Outcome::DirFailed)) => {}
                Err(error) => refused = refused.and(Err(error)),
            }
        }
        report.stray.extend(dir.take_strays());
        report.loaded.sort_by(|(one, _), (other, _)| one.cmp(other));
        report.not_loaded.sort_by(|(one, _), (other, _)| one.cmp(other));
        let loaded = report.loaded.iter().filter_map(|(partition, _)| self.logs.get(partition));
        report.missing_offsets =
            loaded.flat_map(|it| it.log.hosting().missing_at_open().to_vec()).collect();
        refused.map(|()| decisions)
    }

    /// Lists the partitions to load, and reschedules pending partition deletions.
    fn list(&self, dir: &Arc<DataDir>, report: &mut DirReport) -> io::Result<Vec<Job>> {
        let (mut jobs, mut listed) = (Vec::new(), HashSet::new());
        for entry in fs::read_dir(dir.path())? {
            let entry = entry?;
            let kind = entry.file_type()?;
            // Skip files and symlinks to files.
            if !kind.is_dir() && (!kind.is_symlink() || entry.path().is_file()) {
                continue;
            }
            let name = entry.file_name().to_string_lossy().into_owned();
            if is_reserved_dir(&name) {
                continue;
            }
            let Some(parsed) = PartitionDirName::parse(&name) else {
                if entry.path().is_dir() {
                    report.foreign.push(name);
                }
                continue;
            };
            let partition = TopicPartition::new(parsed.topic, parsed.partition);
            listed.insert(partition.clone());
            let is_future = match parsed.state {
                PartitionDirState::Current => false,
                PartitionDirState::Future(_) => true,
                PartitionDirState::Stray(_) => {
                    report.stray.push(name);
                    continue;
                }
                PartitionDirState::Delete(_) if kind.is_symlink() => continue,
                PartitionDirState::Delete(_) => {
                    self.queue_deletion(dir, entry.path(), Vec::new());
                    continue;
                }
                _ => continue,
            };
            jobs.push(Job { path: entry.path(), partition, is_future });
        }
        self.add_lost(dir, &listed, &mut jobs)?;
        Ok(jobs)
    }

    /// Recreates the checkpointed logs whose directories are gone, so that they report the loss and
    /// keep their offsets. A deleted log keeps its directory until the checkpoint omits it.
    fn add_lost(
        &self,
        dir: &DataDir,
        listed: &HashSet<TopicPartition>,
        jobs: &mut Vec<Job>,
    ) -> io::Result<()> {
        if !self.reports_lost_logs {
            return Ok(());
        }
        // An operator can have moved the log to another directory, which may now be offline.
        let is_absent = |partition: &TopicPartition| {
            let lacks = |other: &Arc<DataDir>| {
                let path = other.path().join(partition.to_string());
                other.is_live() && matches!(path.try_exists(), Ok(false))
            };
            !listed.contains(partition) && self.dirs.iter().all(lacks)
        };
        for (partition, _) in dir.recovery_points.offsets().iter() {
            if is_absent(partition) && self.recreate_lost(dir, partition)? {
                let path = dir.path().join(partition.to_string());
                jobs.push(Job { path, partition: partition.clone(), is_future: false });
            }
        }
        Ok(())
    }

    /// Recreates one such log, and returns whether its checkpoint entries show that it had records.
    pub(super) fn recreate_lost(
        &self,
        dir: &DataDir,
        partition: &TopicPartition,
    ) -> io::Result<bool> {
        let [start, flushed, committed] =
            [&dir.log_starts, &dir.recovery_points, &dir.high_watermarks]
                .map(|it| it.offset(partition).unwrap_or_default());
        // A synced append raises only the high watermark.
        let end = flushed.max(committed).max(self.known_ends.offset(partition).unwrap_or_default());
        if validate_topic(partition.topic()).is_err() || start >= end {
            return Ok(false);
        }
        let (io, path) = (self.pool.io(), dir.path().join(partition.to_string()));
        alluvium_segment::ownership::create_dir_all(&path)?;
        let written = StartFile::write(io, &path, start, true)
            .and_then(|()| DurableOffset::write(io, &path, end));
        // With only the first file, the log would count as empty.
        written.inspect_err(|_| drop(fs::remove_dir_all(&path))).map_err(io::Error::other)?;
        Ok(true)
    }

    /// Makes a checkpointed log report its loss if all files of its directory are gone.
    pub(super) fn refill_emptied(
        &self,
        dir: &DataDir,
        partition: &TopicPartition,
        path: &Path,
    ) -> Result<(), LogError> {
        let is_suspect = self.reports_lost_logs
            && dir.recovery_points.offset(partition).is_some()
            && !StartFile::exists(path)
            && path.ends_with(partition.to_string());
        let refill = || {
            Ok(is_suspect
                && fs::read_dir(path)?.next().is_none()
                && self.recreate_lost(dir, partition)?)
        };
        refill().map(drop).map_err(|source| hosting::directory_error(path.into(), source))
    }

    fn load(
        &self,
        dir: &Arc<DataDir>,
        job: Job,
    ) -> Result<(TopicPartition, Outcome), ManagerError> {
        let Job { path, partition, is_future } = &job;

        let opened = check_link(path, &self.dirs).and_then(|()| {
            let is_stray = self.is_stray(partition, path);
            let is_stray = is_stray.map_err(LogError::from)?;
            self.refill_emptied(dir, partition, path)?;
            let decided = self.decide_to_open(partition, path)?;
            let config = decided.config.clone();
            let options = self.log_options(dir, partition, path, config, dir.was_clean())?;
            let opened = options.open_with_progress(path, &mut |_| ControlFlow::Continue(()))?;
            Ok((opened, decided, is_stray))
        });
        let ((log, report), decided, is_stray) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                let failed = self.load_failed(&job, error, dir);
                return Ok((job.partition, failed.map_or(Outcome::DirFailed, Outcome::Failed)));
            }
        };
        if is_stray {
            self.set_aside(partition, &log, dir);
        } else {
            if *is_future {
                let path = job.path.display();
                tracing::warn!(%partition, %path, "found a future replica; cleaning is paused");
            } else {
                self.check_cleaned(partition, dir, &log);
            }
            self.host(partition, log, dir, *is_future)?;
        }
        // Recovery can change the files that decide a config. A future replica follows its log.
        let holds = report.steps.is_empty() && !job.is_future;
        Ok((job.partition, Outcome::Loaded(report, holds.then_some((job.path, decided)))))
    }

    /// Marks a partition as offline, unless only its future replica is on the failed disk.
    pub(super) fn set_offline(&self, job: &Job, dir: &Arc<DataDir>) {
        if !job.is_future {
            self.offline.insert(job.partition.clone(), Arc::clone(dir));
        }
    }

    pub(super) fn count_log(&self, partition: &TopicPartition, dir: &DataDir) {
        dir.log_count.fetch_add(1, Ordering::AcqRel);
        self.partitions_of
            .entry(partition.topic().into())
            .or_default()
            .insert(partition.partition());
    }

    /// Registers a log. A future replica pauses its partition's cleaning and holds tombstones.
    pub(super) fn host(
        &self,
        partition: &TopicPartition,
        log: Log,
        dir: &Arc<DataDir>,
        is_future: bool,
    ) -> Result<(), ManagerError> {
        let map = if is_future { &self.futures } else { &self.logs };
        let cleaner_pause = is_future.then(|| Arc::new(CleanerPause::new(&self.gate, partition)));
        log.hosting().set_host(Box::new(super::host::Host {
            manager: self.this.clone(),
            partition: partition.clone(),
            partitions_of: Arc::clone(&self.partitions_of),
        }));
        let topic_id = Arc::default();
        let hosted = Hosted { log, dir: Arc::clone(dir), topic_id, _cleaner_pause: cleaner_pause };
        self.count_log(partition, dir);
        let other = map.insert(partition.clone(), hosted);
        // After the insertion, because startup loads both logs of a move concurrently.
        self.hold_if_moving(partition);
        self.activity.activate(partition);
        self.tally.mark(partition);
        self.forget_checkpointed(partition, dir);
        match other {
            None => Ok(()),
            Some(other) => Err(ManagerError::SamePartition {
                partition: partition.to_string(),
                first: other.dir.path().to_path_buf(),
                second: dir.path().to_path_buf(),
            }),
        }
    }
}

/// Rejects a symlinked partition whose target is missing or belongs to another partition.
fn check_link(path: &Path, dirs: &[Arc<DataDir>]) -> Result<(), LogError> {
    if !path.is_symlink() {
        return Ok(());
    }
    let reject = |reason| {
        let source = io::Error::new(ErrorKind::NotADirectory, reason);
        Err(hosting::directory_error(path.to_path_buf(), source))
    };
    let Ok(target) = fs::canonicalize(path) else {
        return reject("the symlink's target is missing; check that its disk is mounted");
    };
    let listed = dirs.iter().filter_map(|dir| LogDir::new(dir.path()).partitions().ok()).flatten();
    let aliases =
        listed.filter(|other| fs::canonicalize(other.path()).is_ok_and(|it| it == target));
    if aliases.count() > 1 || target.with_file_name(MetaProperties::FILE_NAME).exists() {
        return reject("the symlink's target belongs to another partition or log directory");
    }
    Ok(())
}

/// Returns whether this is the metadata log or the remote index cache.
pub(super) fn is_reserved_dir(name: &str) -> bool {
    name == files::REMOTE_INDEX_CACHE || name.starts_with(METADATA_LOG)
}

const METADATA_LOG: &str = "__cluster_metadata-";
