//! Background scrubbing of sealed segments to detect silent corruption.

mod segment;

use std::fmt;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_log::tasks::{Background, Task};
use alluvium_record_format::{Corruption, Offset, Position, Timestamp};
use alluvium_recovery::TopicPartition;
use alluvium_segment::SegmentError;
use parking_lot::Mutex;
use segment::SegmentScrub;

use super::LogManager;

/// Rereads sealed segments at a limited rate, verifying batch checksums and index entries.
///
/// Reports corruption without repairing it, and runs only when ticked. Pages that it loads are
/// evicted from the page cache again. Pages that were already cached are not reread from disk.
///
/// # Examples
///
/// ```
/// # use alluvium_log_manager::{BrokerConfig, LogManager};
/// # let disk = tempfile::tempdir()?;
/// # let config = BrokerConfig::builder().log_dirs(vec![disk.path().into()]).build()?;
/// let manager = LogManager::start(config)?;
/// let rate = std::num::NonZeroU64::try_from(10 << 20)?;
/// let scrubber = manager.scrubber(rate).on_damage(|found| eprintln!("{found}"));
///
/// // Scrubbing continues for as long as this handle exists.
/// let scrubber = std::sync::Arc::new(scrubber);
/// scrubber.tick_in_background(1_000);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Scrubber {
    logs: LogManager,
    bytes_per_second: NonZeroU64,
    on_damage: Option<OnDamage>,
    state: Mutex<State>,
}

type OnDamage = Box<dyn Fn(&ScrubDamage) + Send + Sync>;

/// Progress of the current pass.
#[derive(Debug, Default)]
struct State {
    /// The remaining partitions, in reverse order.
    partitions: Vec<TopicPartition>,
    /// The current partition, and the base offset of the segment last started.
    current: Option<(TopicPartition, Option<Offset>)>,
    segment: Option<SegmentScrub>,
    last_tick: Option<Timestamp>,
    /// Bytes that may be read; below 0 after a large batch.
    budget: i64,
    is_under_way: bool,
}

/// The result of a scrubber tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubTick {
    /// Bytes of log files that were read.
    pub bytes: u64,
    /// The number of problems found.
    pub damages: u64,
    /// Whether the pass finished. The next tick starts a new one.
    pub ended_pass: bool,
}

/// Corruption in a sealed segment.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScrubDamage {
    /// The partition.
    pub partition: TopicPartition,
    /// The corrupt file.
    pub path: PathBuf,
    /// The kind of corruption.
    pub kind: ScrubDamageKind,
}

/// A kind of corruption found by the scrubber.
#[derive(Debug)]
#[non_exhaustive]
pub enum ScrubDamageKind {
    /// A batch is corrupt.
    Batch(Corruption),
    /// An offset index entry points between batches, or past its offset.
    #[non_exhaustive]
    OffsetEntry {
        /// The entry, counted from 0.
        entry: usize,
        /// Its offset.
        offset: Offset,
        /// Its position in the `.log` file.
        position: Position,
    },
    /// A time index entry is not the largest timestamp up to its offset.
    #[non_exhaustive]
    TimeEntry {
        /// The entry, counted from 0.
        entry: usize,
        /// Its offset.
        offset: Offset,
        /// Its timestamp.
        timestamp: Timestamp,
    },
    /// The file cannot be read.
    Unreadable(SegmentError),
}

impl fmt::Display for ScrubDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.path.display())?;
        match &self.kind {
            ScrubDamageKind::Batch(damage) => write!(f, "{damage}"),
            ScrubDamageKind::OffsetEntry { entry, offset, position } => {
                write!(f, "entry {entry} (offset {offset}, byte {position}) matches no batch")
            }
            ScrubDamageKind::TimeEntry { entry, offset, timestamp } => {
                let ms = timestamp.get();
                write!(f, "entry {entry} (time {ms}, offset {offset}) is not the maximum so far")
            }
            ScrubDamageKind::Unreadable(error) => write!(f, "{error}"),
        }
    }
}

impl fmt::Debug for Scrubber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrubber").field("rate", &self.bytes_per_second).finish_non_exhaustive()
    }
}

impl LogManager {
    /// Creates a rate-limited scrubber. It reads nothing until it is ticked.
    #[must_use]
    pub fn scrubber(&self, bytes_per_second: NonZeroU64) -> Scrubber {
        let logs = self.clone();
        Scrubber { logs, bytes_per_second, on_damage: None, state: Mutex::default() }
    }
}

impl Scrubber {
    /// Sets a callback for corruption. Each pass reports a problem again.
    #[must_use]
    pub fn on_damage(self, notify: impl Fn(&ScrubDamage) + Send + Sync + 'static) -> Self {
        Self { on_damage: Some(Box::new(notify)), ..self }
    }

    /// Continues the pass with the budget accrued since the last tick, capped at one second's
    /// worth. The first tick reads nothing.
    pub fn tick(&self) -> ScrubTick {
        let now = self.logs.shared.clock.now();
        let mut state = self.state.lock();
        let ms = state.last_tick.map_or(0, |last| now.get().saturating_sub(last.get()));
        state.last_tick = Some(now);
        let ms = u64::try_from(ms.clamp(0, 1000)).unwrap_or(0);
        let earned = self.bytes_per_second.get().saturating_mul(ms) / 1000;
        state.budget = state.budget.saturating_add(i64::try_from(earned).unwrap_or(i64::MAX));
        let tick = self.read_on(&mut state);
        // Unused budget does not carry over.
        state.budget = state.budget.min(0);
        tick
    }

    /// Runs one full pass without a rate limit.
    pub fn scrub_all(&self) -> ScrubTick {
        let mut state = State { budget: i64::MAX, ..State::default() };
        self.read_on(&mut state)
    }

    /// Ticks every `every_ms` milliseconds on the manager's background executor, until the manager
    /// stops or the scrubber is dropped. An executor without timers ticks once.
    pub fn tick_in_background(self: &Arc<Self>, every_ms: u64) {
        let weak = Arc::downgrade(self);
        let work = move || {
            let Some(scrubber) = weak.upgrade() else { return };
            if scrubber.logs.shared.check_running().is_ok() {
                scrubber.tick();
                if scrubber.logs.shared.executors.have_timers() {
                    scrubber.tick_in_background(every_ms);
                }
            }
        };
        self.logs.shared.executors.any_dir.after(every_ms, Task::new("scrub", work));
    }

    fn read_on(&self, state: &mut State) -> ScrubTick {
        let mut tick = ScrubTick::default();
        while state.budget > 0 {
            if let Some(mut segment) = state.segment.take() {
                let read = segment.run(state.budget, &mut |partition, path, kind| {
                    tick.damages += 1;
                    self.report(&ScrubDamage { partition: partition.clone(), path, kind });
                });
                tick.bytes = tick.bytes.saturating_add(read.bytes);
                let bytes = i64::try_from(read.bytes).unwrap_or(i64::MAX);
                state.budget = state.budget.saturating_sub(bytes);
                if !read.is_done {
                    state.segment = Some(segment);
                }
            } else if !self.next_segment(state) {
                tick.ended_pass = true;
                break;
            }
        }
        crate::metrics::scrubbed(tick.bytes);
        tick
    }

    /// Advances to the next sealed segment. Returns `false` at the end of the pass.
    fn next_segment(&self, state: &mut State) -> bool {
        if !state.is_under_way {
            state.partitions = self.logs.partitions();
            state.partitions.sort_by(|one, other| other.cmp(one));
            state.is_under_way = true;
        }
        loop {
            let next = || Some((state.partitions.pop()?, None));
            let Some((partition, done)) = state.current.take().or_else(next) else {
                state.is_under_way = false;
                return false;
            };
            let view = self.logs.log(&partition).ok().and_then(|log| log.cleaning().view().ok());
            let Some(view) = view else { continue };
            let sealed = view.segments.split_last().map_or(&[][..], |(_, sealed)| sealed);
            let Some(segment) = sealed.iter().find(|it| Some(it.base_offset()) > done) else {
                continue;
            };
            state.current = Some((partition.clone(), Some(segment.base_offset())));
            state.segment = Some(SegmentScrub::new(partition, Arc::clone(segment)));
            return true;
        }
    }

    fn report(&self, damage: &ScrubDamage) {
        crate::metrics::damage_found();
        tracing::error!(
            partition = %damage.partition,
            path = %damage.path.display(),
            %damage,
            "corruption in a sealed segment"
        );
        if let Some(notify) = &self.on_damage {
            notify(damage);
        }
    }
}
