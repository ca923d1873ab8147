//! One process with its disk: standalone logs, or a manager and its cleaner.

use std::path::PathBuf;
use std::sync::Arc;

use alluvium_cleaner::{LogCleaner, Outcome, clean_log};
use alluvium_log_manager::record_format::LeaderEpoch;
use alluvium_log_manager::segment::{FilePool, Io};
use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{BrokerConfig, Copies, Isolation, Log, LogManager, NewLog};
use anyhow::{Context, Result, bail, ensure};

use super::HostKind;
use crate::disk::Disk;
use crate::report::{Event, Report};
use crate::topic::Topic;

/// Room for 24 keys, which is often less than a segment has.
const DEDUPE_BUFFER_BYTES: u64 = 660;

/// The days between two compactions of a standalone log.
const CLEAN_LOG_DAYS: i64 = 3;

/// Far more passes than the dirty range of the longest move needs.
const MAX_PASSES: usize = 200;

/// Several times the number of segments, so that the pool hides no leak of descriptors.
const MAX_OPEN_FILES: usize = 512;

#[derive(Clone, Copy, PartialEq)]
pub enum Shutdown {
    Clean,
    /// The process ends without closing its logs.
    Crash,
    /// A clean shutdown, after which the operator deletes this topic's replica.
    Rebuild(&'static Topic),
}

pub struct Node {
    kind: HostKind,
    clock: Arc<ManualClock>,
    pub disk: Arc<Disk>,
    cleans_moving_logs: bool,
    process: Option<Process>,
    /// The topic that is being moved, and its destination.
    moving: Option<(&'static Topic, PathBuf)>,
    /// The topic with a flipped bit, whose compaction may fail.
    pub corrupt: Option<&'static Topic>,
}

struct Process {
    logs: Vec<Log>,
    managed: Option<(LogCleaner, LogManager)>,
    queue: Arc<TaskQueue>,
}

impl Node {
    pub fn new(
        kind: HostKind,
        root: PathBuf,
        clock: &Arc<ManualClock>,
        cleans_moving_logs: bool,
    ) -> Self {
        let disk = Arc::new(Disk::new(root));
        let clock = Arc::clone(clock);
        Self { kind, clock, disk, cleans_moving_logs, process: None, moving: None, corrupt: None }
    }

    pub fn start(&mut self) -> Result<()> {
        std::fs::create_dir_all(&self.disk.root)?;
        let queue = Arc::new(TaskQueue::new(self.clock.clone()));
        let pool = FilePool::with_io(MAX_OPEN_FILES, Io::with_hook(self.disk.clone()));
        self.process = Some(match self.kind {
            HostKind::Standalone => self.open_logs(queue, &pool)?,
            HostKind::Manager => self.start_manager(queue, pool, Copies::Sole)?,
            HostKind::Replicas => self.start_manager(queue, pool, Copies::Replicated)?,
        });
        Ok(())
    }

    fn open_logs(&self, queue: Arc<TaskQueue>, pool: &Arc<FilePool>) -> Result<Process> {
        let mut logs = Vec::new();
        for topic in self.kind.topics() {
            let options = Log::options().config(topic.config()?).copies(Copies::Sole);
            let options = options.clock(self.clock.clone()).background(queue.clone());
            let path = self.disk.root.join(topic.partition().to_string());
            let log = options.pool(Arc::clone(pool)).open(path)?;
            log.retain_in_background(300_000);
            logs.push(log);
        }
        Ok(Process { logs, managed: None, queue })
    }

    fn start_manager(
        &self,
        queue: Arc<TaskQueue>,
        pool: Arc<FilePool>,
        copies: Copies,
    ) -> Result<Process> {
        let dirs = format!("{0}/a,{0}/b", self.disk.root.display());
        let keys = [("log.dirs", &*dirs)];
        let mut options = LogManager::options(BrokerConfig::from_properties(keys)?.0);
        for topic in self.kind.topics() {
            options = options.topic(topic.name, topic.config()?);
        }
        let options = options.clock(self.clock.clone()).background(queue.clone());
        let (manager, _) = options.pool(pool).copies(copies).start()?;
        let create = |topic: &&Topic| manager.get_or_create(&topic.partition(), &NewLog::new());
        let logs = self.kind.topics().iter().map(create).collect::<Result<_, _>>()?;
        let cleaner = LogCleaner::for_manager(&manager);
        // A broker config rejects so small a buffer.
        cleaner.reconfigure(cleaner.config().dedupe_buffer_bytes(DEDUPE_BUFFER_BYTES))?;
        Ok(Process { logs, managed: Some((cleaner, manager)), queue })
    }

    pub fn stop(&mut self, how: Shutdown) -> Result<()> {
        let process = self.process.take().context("the node is already stopped")?;
        match (&process.managed, how) {
            (_, Shutdown::Crash) => process.logs.iter().for_each(|it| it.hosting().abandon()),
            (None, _) => process.logs.iter().try_for_each(|log| log.close().map(drop))?,
            (Some((cleaner, manager)), _) => {
                cleaner.stop();
                if let Shutdown::Rebuild(topic) = how {
                    manager.delete(&topic.partition())?;
                }
                manager.stop(None)?;
            }
        }
        Ok(())
    }

    /// Returns a topic's log, unless the node is stopped.
    pub fn log(&self, topic: &Topic) -> Option<&Log> {
        self.process.as_ref().map(|it| &it.logs[topic.index])
    }

    pub fn manager(&self) -> Result<&LogManager> {
        let managed = self.process.as_ref().and_then(|it| it.managed.as_ref());
        managed.map(|it| &it.1).context("the node runs no manager")
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Returns whether a log directory has failed.
    pub fn is_offline(&self) -> bool {
        self.process.iter().flat_map(|it| &it.logs).any(|log| log.hosting().check_open().is_err())
            || self.manager().is_ok_and(|it| !it.offline_dirs().is_empty())
    }

    /// Runs the timers that are due.
    pub fn tick(&self) -> Result<()> {
        let Some(process) = &self.process else { return Ok(()) };
        process.queue.run_due();
        if let Some((_, manager)) = &process.managed {
            manager.tick();
            ensure!(!self.is_offline(), "offline directories: {:?}", manager.offline_dirs());
        }
        Ok(())
    }

    /// Compacts the logs that are due.
    pub fn compact(&self, report: &mut Report) -> Result<()> {
        let Some(process) = &self.process else { return Ok(()) };
        let Some((cleaner, _)) = &process.managed else {
            // Each call reads the whole log, so a program makes few.
            let mut due = self.kind.topics().iter().filter(|_| report.day % CLEAN_LOG_DAYS == 0);
            return due.try_for_each(|topic| self.clean_log(topic));
        };
        if let Some((topic, _)) = self.moving.as_ref().filter(|_| self.cleans_moving_logs) {
            self.clean_log(topic)?;
        }
        for _ in 0..MAX_PASSES {
            let round = cleaner.tick();
            match round.outcome {
                Outcome::Idle => return Ok(()),
                Outcome::Cleaned(pass) if pass.is_map_full => report.count(Event::FullDedupeBuffer),
                Outcome::Cleaned(_) => {}
                Outcome::Failed(_) if round.partition == self.corrupt.map(Topic::partition) => {}
                other => bail!("the compaction of {:?} ended with {other:?}", round.partition),
            }
        }
        bail!("the cleaner is still busy after {MAX_PASSES} passes")
    }

    fn clean_log(&self, topic: &Topic) -> Result<()> {
        let Some(log) = self.log(topic).filter(|_| topic.compacts()) else { return Ok(()) };
        match clean_log(log) {
            Err(_) if self.corrupt == Some(topic) => Ok(()),
            result => result.map(drop).with_context(|| format!("cannot compact {}", topic.name)),
        }
    }

    /// Starts to move a log to the other log directory, and copies its present records.
    pub fn begin_move(&mut self, topic: &'static Topic) -> Result<()> {
        let source = self.manager()?.dir_of(&topic.partition())?;
        let other = if source.ends_with("a") { "b" } else { "a" };
        self.moving = Some((topic, source.with_file_name(other)));
        self.copy_to_future().map(drop)
    }

    pub(super) fn finish_move(&mut self) -> Result<()> {
        let topic = self.copy_to_future()?;
        let log = self.manager()?.promote_future(&topic.partition())?;
        self.process.as_mut().context("the node is stopped")?.logs[topic.index] = log;
        self.moving = None;
        Ok(())
    }

    fn copy_to_future(&self) -> Result<&'static Topic> {
        let (topic, dir) = self.moving.as_ref().context("no log is being moved")?;
        let future = self.manager()?.create_future(&topic.partition(), dir)?;
        let log = self.log(topic).context("the node is stopped")?;
        if future.log_end_offset() < log.log_start_offset() {
            future.truncate_fully_and_start_at(log.log_start_offset(), None)?;
        }
        while future.log_end_offset() < log.log_end_offset() {
            let fetched = log.read_bytes(future.log_end_offset(), 1024, Isolation::LogEnd, true)?;
            let copied = future.append_as_follower(&fetched.records, LeaderEpoch::new(i32::MAX))?;
            ensure!(copied.last_offset.is_some(), "the move of {} is stuck", topic.name);
        }
        if future.copies().is_replicated() {
            future.update_high_watermark(log.high_watermark())?;
        }
        Ok(topic)
    }
}
