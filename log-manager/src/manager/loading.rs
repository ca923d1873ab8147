//! Loads the logs of all log directories in parallel.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

use alluvium_recovery::{LoadReport, MetaProperties, TopicPartition};
use alluvium_segment::{PartitionDirName, PartitionDirState};
use parking_lot::Mutex;

use super::data_dir::DataDir;
use super::options::OnProgress;
use super::{DirReport, Hosted, ManagerError, Shared, StartProgress, StartReport};
use crate::gate::OwnedCleanerPause;
use crate::{Log, LogDir, LogError};

/// One log to load.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) path: PathBuf,
    pub(super) partition: TopicPartition,
    pub(super) is_future: bool,
}

/// The outcome of loading a log.
enum Outcome {
    Loaded(LoadReport),
    Failed(Arc<LogError>),
    /// The whole log directory went offline.
    DirFailed,
}

impl Shared {
    /// Loads all directories concurrently, each with `num.recovery.threads.per.data.dir` threads.
    pub(super) fn load_all(
        &self,
        report: &mut StartReport,
        on_progress: Option<&OnProgress>,
    ) -> Result<(), ManagerError> {
        let outcomes = thread::scope(|scope| {
            let start = |(dir, dir_report)| {
                scope.spawn(move || self.load_dir(dir, dir_report, on_progress))
            };
            let live = self.dirs.iter().zip(&mut report.dirs).filter(|(dir, _)| dir.is_live());
            let threads: Vec<_> = live.map(start).collect();
            threads.into_iter().map(thread::ScopedJoinHandle::join).collect::<Vec<_>>()
        });
        for outcome in outcomes {
            // A panic is a bug, so propagate it.
            outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(())
    }

    /// Marks the partitions in failed directories as offline, as far as they can be listed.
    pub(super) fn name_offline(&self) {
        for dir in self.dirs.iter().filter(|dir| !dir.is_live()) {
            let entries = fs::read_dir(dir.path()).into_iter().flatten().flatten();
            for entry in entries {
                let name = entry.file_name().to_string_lossy().into_owned();
                let parsed = PartitionDirName::parse(&name).filter(|_| !is_reserved_dir(&name));
                let parsed = parsed.filter(|name| name.state == PartitionDirState::Current);
                if let Some(name) = parsed {
                    let partition = TopicPartition::new(name.topic, name.partition);
                    self.offline.insert(partition, Arc::clone(dir));
                }
            }
        }
    }

    fn load_dir(
        &self,
        dir: &Arc<DataDir>,
        report: &mut DirReport,
        on_progress: Option<&OnProgress>,
    ) -> Result<(), ManagerError> {
        let io = self.pool.io();
        report.bad_checkpoints = dir.read_checkpoints(io);
        let jobs = match self.list(dir, report) {
            Ok(jobs) => jobs,
            Err(source) => {
                dir.fail(LogError::Directory { path: dir.path().to_path_buf(), source });
                return Ok(());
            }
        };
        let notify = |progress: StartProgress| {
            if let Some(notify) = on_progress {
                notify(progress);
            }
        };
        notify(StartProgress::Found { dir: dir.path().to_path_buf(), logs: jobs.len() });
        crate::metrics::to_load(jobs.len());
        let queue = Mutex::new(jobs);
        let outcomes = Mutex::new(Vec::new());
        let refused = Mutex::new(None);
        let work = || {
            // If the directory fails, the remaining jobs stay queued.
            while dir.is_live()
                && let Some(job) = take(&queue)
            {
                let name = job.partition.to_string();
                match self.load(dir, job) {
                    Ok(done) => outcomes.lock().push(done),
                    Err(error) => drop(refused.lock().get_or_insert(error)),
                }
                crate::metrics::loaded();
                notify(StartProgress::Loaded { dir: dir.path().to_path_buf(), name });
            }
        };
        thread::scope(|scope| {
            (0..self.config.recovery_threads()).for_each(|_| drop(scope.spawn(work)));
        });
        for job in queue.into_inner() {
            self.set_offline(&job, dir);
            crate::metrics::loaded();
        }
        for (partition, outcome) in outcomes.into_inner() {
            match outcome {
                Outcome::Loaded(loaded) => report.loaded.push((partition, loaded)),
                Outcome::Failed(reason) => report.not_loaded.push((partition, reason)),
                Outcome::DirFailed => {}
            }
        }
        report.stray.extend(dir.take_strays());
        report.loaded.sort_by(|(one, _), (other, _)| one.cmp(other));
        report.not_loaded.sort_by(|(one, _), (other, _)| one.cmp(other));
        refused.into_inner().map_or(Ok(()), Err)
    }

    /// Lists the partitions to load, and reschedules pending partition deletions.
    fn list(&self, dir: &Arc<DataDir>, report: &mut DirReport) -> io::Result<VecDeque<Job>> {
        let mut jobs = VecDeque::new();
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
            let is_future = match parsed.state {
                PartitionDirState::Current => false,
                PartitionDirState::Future(_) => true,
                PartitionDirState::Stray(_) => {
                    report.stray.push(name);
                    continue;
                }
                PartitionDirState::Delete(_) if kind.is_symlink() => continue,
                PartitionDirState::Delete(_) => {
                    self.queue_deletion(dir, entry.path());
                    continue;
                }
                _ => continue,
            };
            jobs.push_back(Job { path: entry.path(), partition, is_future });
        }
        Ok(jobs)
    }

    fn load(
        &self,
        dir: &Arc<DataDir>,
        job: Job,
    ) -> Result<(TopicPartition, Outcome), ManagerError> {
        let Job { path, partition, is_future } = &job;

        let opened = check_link(path, &self.dirs).and_then(|()| {
            let is_stray = self.is_stray(partition, path);
            let is_stray = is_stray.map_err(|source| LogError::File { source })?;
            let options = self.log_options(dir, partition, path, dir.was_clean())?;
            let opened = options.open_with_progress(path, &mut |_| ControlFlow::Continue(()))?;
            Ok((opened, is_stray))
        });
        let ((log, report), is_stray) = match opened {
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
        Ok((job.partition, Outcome::Loaded(report)))
    }

    /// Marks a partition as offline, unless only its future replica is on the failed disk.
    pub(super) fn set_offline(&self, job: &Job, dir: &Arc<DataDir>) {
        if !job.is_future {
            self.offline.insert(job.partition.clone(), Arc::clone(dir));
        }
    }

    /// Registers a log. A future replica pauses cleaning of its partition.
    pub(super) fn host(
        &self,
        partition: &TopicPartition,
        log: Log,
        dir: &Arc<DataDir>,
        is_future: bool,
    ) -> Result<(), ManagerError> {
        let map = if is_future { &self.futures } else { &self.logs };
        let cleaner_pause =
            is_future.then(|| Arc::new(OwnedCleanerPause::new(&self.gate, partition)));
        let hosted = Hosted { log, dir: Arc::clone(dir), _cleaner_pause: cleaner_pause };
        dir.log_count.fetch_add(1, Ordering::AcqRel);
        let other = map.insert(partition.clone(), hosted);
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

/// Pops a job, releasing the lock before the caller runs it.
fn take(queue: &Mutex<VecDeque<Job>>) -> Option<Job> {
    queue.lock().pop_front()
}

/// Rejects a symlinked partition whose target is missing or belongs to another partition.
fn check_link(path: &Path, dirs: &[Arc<DataDir>]) -> Result<(), LogError> {
    if !path.is_symlink() {
        return Ok(());
    }
    let reject = |reason| {
        let source = io::Error::new(ErrorKind::NotADirectory, reason);
        Err(LogError::Directory { path: path.to_path_buf(), source })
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
    name == REMOTE_CACHE || name.starts_with(METADATA_LOG)
}

const REMOTE_CACHE: &str = "remote-log-index-cache";
const METADATA_LOG: &str = "__cluster_metadata-";
