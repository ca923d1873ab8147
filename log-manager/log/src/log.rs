//! The log of one partition: a list of segments with one writer and lock-free readers.

mod aborts;
mod append;
mod async_commit;
mod buffers;
mod close;
mod commit;
mod compaction_guard;
mod configure;
mod duplicates;
mod durable_offset;
mod effects;
mod epochs;
mod error;
mod flush;
mod gap_state;
mod group_commit;
mod health;
mod host;
mod idle;
mod in_flight;
mod journal_hook;
mod journaled;
mod layout;
mod lookup;
mod missing;
mod open;
mod options;
mod pending_deletions;
mod position;
mod producers;
mod read;
mod replace;
mod resume;
mod retention;
mod retry;
mod roll;
mod segments;
mod shared_sync;
mod state;
mod status;
mod tiering;
mod trim;
mod truncate;
mod wait;
mod watermark;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use alluvium_node::LogConfig;
use alluvium_record_format::Offset;
use alluvium_recovery::{CompletedTxn, LeaderEpochCache, LoadReport, ProducerState, SnapshotDir};
use alluvium_segment::{ActiveSegment, Owner, PartitionDir, SegmentError};
use alluvium_sparse_index::AbortedTxn;

use crate::hosting::Lease;
use crate::notify::Notifier;
use crate::sync::{ArcSwap, ArcSwapOption, AtomicBool, AtomicI64, AtomicU8, Mutex};
use crate::{Clock, Copies, OffsetKeeper};

pub use append::{Appended, LeaderRequest};
pub use async_commit::Committed;
pub use buffers::FetchedBytes;
pub use close::Closed;
pub use commit::Durability;
pub use compaction_guard::CompactionGuard;
pub use error::{AppendError, LogError};
pub use group_commit::GroupCommit;
pub use health::{DirHealth, ShortagePolicy};
pub use host::LogHost;
pub use in_flight::{InFlight, Running};
pub use journal_hook::{CommitJournal, JournalMember};
pub use lookup::{FoundOffset, OffsetQuery};
pub use options::LogOptions;
pub use position::{LogPosition, Place};
pub use read::{AbortedTransaction, Fetched, Isolation};
pub use replace::CleaningView;
pub use shared_sync::{SharedSync, WeakLog};
pub use state::LogState;
pub use truncate::check_truncation;

use close::DropGuard;
use commit::Commits;
use effects::{Effect, Effects};
use gap_state::Gaps;
use layout::Layout;
use pending_deletions::PendingDeletions;
use retry::Retry;
use segments::SegmentList;
use state::StateStore;

/// The log of one Kafka partition.
///
/// | Task | Call | Async or `Bytes` form |
/// |---|---|---|
/// | Open or create a log | [`Log::open`] | |
/// | Append a producer's batch | [`Log::append_as_leader`] | [`Log::append_bytes_as_leader`] |
/// | Wait until it is durable | [`Log::commit_through`] | [`Log::commit_through_async`] |
/// | Show it to consumers | [`Log::increment_high_watermark`] | |
/// | Wait for `min_bytes` | [`Log::wait_for_bytes`] | [`Log::wait_for_bytes_async`] |
/// | Fetch batches | [`Log::read`] | [`Log::read_bytes`] |
/// | Iterate over records | [`Log::reader`] | |
/// | Find the start, the end or a time | [`Log::offset_for`] | |
/// | Set or unset config keys | [`Log::alter_config`] | |
/// | Apply retention | [`Log::delete_old_segments`] | |
/// | Delete records below an offset | [`Log::delete_records`] | |
/// | Shut down | [`Log::close`] | |
///
/// The [other calls](#other-calls-by-task) are grouped below. For many logs, use `LogManager` in
/// `alluvium-log-manager`, which adds `topics`, `alter_topic_config` and `delete_topic`.
///
/// Clones are cheap and share the same log. Writers are serialized by a lock. Readers never block:
/// they hold an immutable segment list and keep the files they read open, even if those are deleted
/// concurrently. Flushes after a roll and file deletions run outside the writer lock, on the log's
/// [`Background`](crate::Background) executor.
///
/// Dropping the last clone waits for running background tasks and saves the offsets, but does not
/// flush. Call [`close`](Self::close) so that the next open can skip recovery.
///
/// # Examples
///
/// ```
/// use alluvium_log::{Isolation, LeaderRequest, Log};
/// use alluvium_node::LogConfig;
/// use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord};
///
/// let disk = tempfile::tempdir()?;
/// let log = Log::open(disk.path().join("orders-0"), LogConfig::default())?;
///
/// let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
/// batch.append(&SimpleRecord::new().value(b"hello"))?;
/// log.append_as_leader(&mut batch.finish()?.to_vec(), LeaderRequest::new(LeaderEpoch::new(0)))?;
/// log.advance_high_watermark()?;
///
/// assert!(!log.read(Offset::new(0), 1 << 20, Isolation::HighWatermark, true)?.is_empty());
/// log.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Other calls by task
///
/// - **Open:** [`Log::options`], [`Log::load_report`], [`Log::copies`], [`Log::name`],
///   [`Log::dir`], [`Log::now`].
/// - **Configure:** [`Log::config`], [`Log::try_set_config`].
/// - **Read offsets:** [`Log::log_start_offset`], [`Log::last_stable_offset`],
///   [`Log::high_watermark`], [`Log::log_end_offset`], [`Log::visible_end_offset`],
///   [`Log::durable_offset`], [`Log::recovery_point`].
/// - **Serve requests:** [`Log::append_may_block`], [`Log::advance_high_watermark`],
///   [`Log::readable_bytes`], [`Log::version`], [`Log::changed`], [`Log::wait_for_change`].
/// - **Sync:** [`Log::commit_all`], [`Log::prepare_commit`], [`Log::flush`], [`Log::flush_if_due`],
///   [`Log::checkpoint`].
/// - **Replicate:** [`Log::append_as_follower`], [`Log::append_as_raft_leader`],
///   [`Log::update_high_watermark`], [`Log::increment_log_start_offset`], [`Log::truncate_to`],
///   [`Log::truncate_fully_and_start_at`].
/// - **Track leader epochs:** [`Log::assign_epoch`], [`Log::latest_epoch`], [`Log::leader_epochs`],
///   [`Log::epoch_for_offset`], [`Log::end_offset_for_epoch`].
/// - **Track producers:** [`Log::start_verification`], [`Log::active_producers`],
///   [`Log::producer_count`], [`Log::remove_expired_producers`], [`Log::has_late_transaction`],
///   [`Log::index_aborts`].
/// - **Manage segments:** [`Log::roll`], [`Log::size_bytes`], [`Log::segments`],
///   [`Log::segment_count`], [`Log::segment_list`], [`Log::segment_list_id`],
///   [`Log::retention_plan`], [`Log::delete_segments_below_start`], [`Log::delete_pending_files`].
/// - **Compact:** [`Log::lock_for_cleaning`], [`Log::cleaning_view`], [`Log::replace_segments`].
/// - **Use remote storage:** [`Log::local_log_start_offset`], [`Log::local_retention_end`],
///   [`Log::delete_uploaded_segments`], [`Log::restart_from_remote`], [`Log::disable_tiering`].
/// - **Handle failures:** [`Log::check_open`], [`Log::tasks`], [`Log::needs_recovery`],
///   [`Log::handle_failure`], [`Log::dir_failed`].
/// - **Handle lost records:** [`Log::missing_offsets`], [`Log::missing_at_open`],
///   [`Log::missing_start`], [`Log::missing_in_remote_gap`], [`Log::accept_missing`],
///   [`Log::is_gap_accepted`], [`Log::accepted_until`], [`Log::track_start`],
///   [`Log::copy_gap_evidence`], [`Log::check_segments`], [`Log::known_loss`],
///   [`Log::note_corrupt`], [`Log::corrupt_offsets`].
/// - **Host many logs:** [`Log::abandon`], [`Log::is_synced`], [`Log::close_unused_files`],
///   [`Log::journal_creation`], and the calls listed in [`hosting`](crate::hosting).
#[doc(alias = "UnifiedLog", alias = "LocalLog")]
#[derive(Clone, Debug)]
pub struct Log {
    shared: Arc<Shared>,
    _guard: Arc<DropGuard>,
    /// Whether calls bypass the [`LogHost`].
    is_unhosted: bool,
}

/// State shared by readers and the writer.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The directory name at the time the log was opened.
    opened_as: String,
    /// The new directory name of a promoted future replica.
    renamed_to: OnceLock<String>,
    dir: Arc<PartitionDir>,
    config: ArcSwap<LogConfig>,
    clock: Arc<dyn Clock>,
    background: Lease,
    host: OnceLock<Box<dyn LogHost>>,
    compaction_guard: OnceLock<std::sync::Weak<dyn CompactionGuard>>,
    /// Held by a compaction and by a truncation. Taken before every other lock.
    cleaning: Mutex<()>,
    /// `None` once the log is closed.
    owner: parking_lot::Mutex<Option<Arc<Owner>>>,
    health: DirHealth,
    lifecycle: AtomicU8,
    /// Set after a failure that only recovery can repair. Makes the shutdown unclean.
    needs_recovery: AtomicBool,
    /// Whether the layout holds a change that a shortage interrupted.
    is_interrupted: AtomicBool,
    retry: Retry,
    segments: ArcSwap<SegmentList>,
    log_start: AtomicI64,
    /// Upper bound for the checkpointed log start offset while a truncation is in progress.
    log_start_limit: AtomicI64,
    /// The log start offset that is being stored before it takes effect, or 0.
    pending_log_start: AtomicI64,
    log_end: AtomicI64,
    high_watermark: ArcSwap<LogPosition>,
    first_unstable: ArcSwapOption<LogPosition>,
    durability: Durability,
    commits: Commits,
    journal: Option<journaled::Member>,
    /// The offset below which everything is synced; `flush.messages` counts from here. Exceeds the
    /// recovery point only while a transaction index entry is missing.
    flushed: AtomicI64,
    recovery_point: AtomicI64,
    backlog: Arc<resume::Backlog>,
    keeper: Option<Arc<dyn OffsetKeeper>>,
    /// Set for a standalone log. Locked after the flush lock.
    state: Option<Mutex<StateStore>>,
    /// Whether the log stores its own config. In a managed log directory, the broker owns it.
    stores_config: AtomicBool,
    /// The caller's keys while a standalone log's config is unknown. The lock orders its changes.
    pending_keys: Mutex<Option<LogConfig>>,
    owns_state: bool,
    copies: Copies,
    /// Whether the manager, instead of the last clone, waits for background tasks.
    is_detached: AtomicBool,
    /// Whether a close has made the final producer snapshot durable.
    has_final_state: AtomicBool,
    load_report: LoadReport,
    gaps: Gaps,
    /// On the monotonic clock.
    last_flush_ms: AtomicI64,
    /// Whether a `flush.ms` timer is pending.
    is_flush_scheduled: AtomicBool,
    epochs: ArcSwap<LeaderEpochCache>,
    layout: Mutex<Layout>,
    writer: Mutex<Writer>,
    /// The flush lock. Holds the paths of unsynced files written by recovery or a roll.
    flushing: Mutex<Vec<PathBuf>>,
    pending_deletions: PendingDeletions,
    in_flight: Arc<InFlight>,
    notifier: Arc<Notifier>,
}

/// State protected by the writer lock.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Writer {
    /// `None` once the log is closed.
    active: Option<ActiveSegment>,
    /// The list visible to readers; see [`publish_segments`](Self::publish_segments).
    segments: Arc<SegmentList>,
    /// The list that opening the log found, unless it ran recovery.
    segments_at_clean_open: Weak<SegmentList>,
    producers: ProducerState,
    snapshots: SnapshotDir,
    /// Offsets of producer snapshots that are not yet synced.
    unsynced_snapshots: Vec<Offset>,
    epochs: LeaderEpochCache,
    /// Completed transactions whose index entry could not be written. They hold back the last
    /// stable offset until recovery, even if producer state is reloaded from a snapshot.
    unindexed: Vec<CompletedTxn>,
    /// Index entries that a shortage deferred. They hold back the last stable offset until then.
    deferred_aborts: VecDeque<AbortedTxn>,
    /// The base offset of a roll that failed partway. The active segment accepts no more appends.
    interrupted_roll: Option<Offset>,
    /// Whether a shortage kept the last roll from writing its producer snapshot.
    owes_snapshot: bool,
    /// Whether a roll has made the directory entries of the side files durable.
    has_synced_side_files: bool,
    /// Whether a shortage interrupted a truncation. Appends must complete it first.
    is_truncating: bool,
    /// Whether a host is replacing the log, so that it refuses appends.
    is_frozen: bool,
    /// Whether a first unstable offset is currently published.
    is_unstable_shown: bool,
    /// Cached position lookup for the first unstable offset.
    located_unstable: Option<(Offset, LogPosition)>,
    jitter: Jitter,
}

impl Log {
    /// Returns the partition directory's name, usually `topic-partition`.
    ///
    /// A future replica's name ends in `-future` until it is promoted.
    #[must_use]
    pub fn name(&self) -> &str {
        self.shared.name()
    }

    /// Returns the partition directory.
    #[must_use]
    pub fn dir(&self) -> &Arc<PartitionDir> {
        &self.shared.dir
    }

    /// Returns the current config.
    #[must_use]
    pub fn config(&self) -> LogConfig {
        LogConfig::clone(&self.shared.config.load())
    }

    /// Returns the config that [`try_set_config`](Self::try_set_config) would put in effect.
    #[must_use]
    pub fn effective_config(&self, config: LogConfig) -> LogConfig {
        if self.shared.is_tiered() { config.tiered() } else { config }
    }

    /// Returns the log start offset to checkpoint, allowing for a change in progress.
    #[must_use]
    pub fn log_start_to_checkpoint(&self) -> Option<Offset> {
        // Load the bounds first: the log start offset moves before either is lifted.
        let limit = self.shared.log_start_limit.load(Ordering::Acquire);
        let pending = Offset::new(self.shared.pending_log_start.load(Ordering::Acquire));
        let start = self.shared.log_start().min(Offset::new(limit)).max(pending);
        self.shared.needs_log_start_entry(start).then_some(start)
    }

    /// Renames a future replica on promotion. [`name`](Self::name) follows only the first rename.
    ///
    /// # Errors
    ///
    /// Fails like [`PartitionDir::rename`].
    pub fn take_name(&self, name: String) -> Result<(), SegmentError> {
        self.shared.dir.rename(&name)?;
        self.shared.renamed_to.get_or_init(|| name);
        Ok(())
    }
}

impl Shared {
    fn name(&self) -> &str {
        self.renamed_to.get().unwrap_or(&self.opened_as)
    }

    fn log_start(&self) -> Offset {
        Offset::new(self.log_start.load(Ordering::Acquire))
    }

    fn local_log_start(&self) -> Offset {
        self.log_start().max(self.segments.load().first().base_offset())
    }

    fn is_tiered(&self) -> bool {
        self.config.load().remote_storage()
    }

    /// Returns whether `start` needs a checkpoint entry, because the segments do not imply it.
    fn needs_log_start_entry(&self, start: Offset) -> bool {
        self.is_tiered() || start > self.segments.load().first().base_offset()
    }

    fn log_end(&self) -> Offset {
        Offset::new(self.log_end.load(Ordering::Acquire))
    }

    /// Fails if the log is closed or its log directory is offline.
    fn check_open(&self) -> Result<(), LogError> {
        self.health.check()?;
        if self.lifecycle.load(Ordering::Acquire) == OPEN {
            return Ok(());
        }
        Err(self.closed())
    }

    fn closed(&self) -> LogError {
        LogError::Closed { path: self.public_path() }
    }

    /// Returns the path for errors. A deleted log's directory has an internal name.
    fn public_path(&self) -> PathBuf {
        self.dir.path().with_file_name(self.name())
    }

    /// Takes the log directory offline after a disk failure or a partially applied change, and
    /// returns the resulting `Offline` error.
    fn disk_failed(&self, error: LogError) -> LogError {
        self.needs_recovery.store(true, Ordering::Release);
        let offline = self.health.take_offline(error);
        self.notifier.notify();
        offline
    }
}

impl Writer {
    fn new(
        active: ActiveSegment,
        segments: Arc<SegmentList>,
        (producers, snapshots, epochs): (ProducerState, SnapshotDir, LeaderEpochCache),
        jitter: Jitter,
    ) -> Self {
        Self {
            active: Some(active),
            segments_at_clean_open: Weak::new(),
            segments,
            producers,
            snapshots,
            unsynced_snapshots: Vec::new(),
            epochs,
            unindexed: Vec::new(),
            deferred_aborts: VecDeque::new(),
            interrupted_roll: None,
            owes_snapshot: false,
            has_synced_side_files: false,
            is_truncating: false,
            is_frozen: false,
            is_unstable_shown: false,
            located_unstable: None,
            jitter,
        }
    }
}

/// Non-cryptographic random number generator for roll jitter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Jitter(u64);

impl Jitter {
    fn new(seed: u64) -> Self {
        Self(seed | 1)
    }

    /// Returns the next number (xorshift64*).
    fn next(&mut self) -> u32 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        let [.., a, b, c, d] =
            self.0.wrapping_mul(0x2545_f491_4f6c_dd1d).rotate_left(32).to_be_bytes();
        u32::from_be_bytes([a, b, c, d])
    }
}

const OPEN: u8 = 0;
const CLOSED: u8 = 1;
