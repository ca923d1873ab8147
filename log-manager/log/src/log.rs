//! The log of one partition: a list of segments with one writer and lock-free readers.

mod compaction_lag;
mod config;
mod durability;
mod error;
mod host;
mod layout;
mod lifecycle;
mod loss;
mod offsets;
mod options;
mod read;
mod tasks;
mod write;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use alluvium_recovery::LoadReport;
use alluvium_segment::{PartitionDir, SegmentError};

use crate::notify::Notifier;
use crate::sync::Mutex;
use crate::{Clock, Copies};

pub use durability::async_commit::Committed;
pub use durability::commit::Durability;
pub use durability::group_commit::GroupCommit;
pub use durability::journal_hook::{CommitJournal, JournalMember};
pub use durability::shared_sync::{SharedSync, WeakLog, sync_threads};
pub use error::{AppendError, LogError};
pub use host::LogHost;
pub use layout::compaction_guard::CompactionGuard;
pub use layout::replace::CleaningView;
pub use layout::truncate::check_truncation;
pub use lifecycle::close::Closed;
pub use lifecycle::health::{DirHealth, ShortagePolicy};
pub use offsets::state::LogState;
pub use options::LogOptions;
pub use read::buffers::FetchedBytes;
pub use read::fetch::{AbortedTransaction, Fetched, Isolation};
pub use read::lookup::{FoundOffset, OffsetQuery};
pub use read::position::{LogPosition, Place};
pub use tasks::in_flight::{InFlight, Running};
pub use write::append::{Appended, LeaderRequest};

use config::Config;
use durability::Flusher;
use durability::flush::{reschedule_flush, schedule_flush};
use layout::Layout;
use layout::truncate::check_offset;
use lifecycle::Lifecycle;
use lifecycle::close::DropGuard;
use loss::gap_state::Gaps;
use offsets::OffsetStore;
use read::segments::{SegmentList, bytes_of};
use tasks::Tasks;
use tasks::effects::{Effect, Effects, task_of};
use write::Writer;
use write::append::offset_after;
use write::removal::Expired;
use write::truncation::{Goal, Truncation};
use write::view::View;

/// The log of one Kafka partition.
///
/// | Task | Call | Async or `Bytes` form |
/// |---|---|---|
/// | Open or create a log | [`Log::open`] | |
/// | Append a producer's batch | [`Log::append_as_leader`] | [`Log::append_as_leader_async`] |
/// | Wait until it is durable | [`Log::commit_through`] | [`Log::commit_through_async`] |
/// | Show it to consumers | [`Log::increment_high_watermark`] | In [`Log::unblock`] |
/// | Wait for `min_bytes` | [`Log::wait_for_bytes`] | [`Log::wait_for_bytes_async`] |
/// | Fetch batches | [`Log::read`] | [`Log::read_bytes`] |
/// | Iterate over records | [`Log::reader`] | |
/// | Find the start, the end or a time | [`Log::offset_for`] | In [`Log::unblock`] |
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
/// - **Serve requests:** [`Log::append_bytes_as_leader`], [`Log::advance_high_watermark`],
///   [`Log::disk`], [`Log::append_lane`], [`Log::append_may_block`],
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
    /// Whether this handle came from [`Self::deferring_syncs`].
    defers_syncs: bool,
}

/// A log's identity, and then its parts. The fields of a part are private to its module, which
/// also implements the operations that use them.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The directory name at the time the log was opened.
    opened_as: String,
    /// The new directory name of a promoted future replica.
    renamed_to: OnceLock<String>,
    dir: Arc<PartitionDir>,
    clock: Arc<dyn Clock>,
    copies: Copies,
    load_report: LoadReport,
    health: DirHealth,
    host: OnceLock<Box<dyn LogHost>>,
    notifier: Arc<Notifier>,

    config: Config,
    tasks: Tasks,
    lifecycle: Lifecycle,
    layout: Layout,
    flusher: Flusher,
    offsets: OffsetStore,
    writer: Mutex<Writer>,
    view: View,
    gaps: Gaps,
    lag_start: compaction_lag::LagStart,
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

    fn is_tiered(&self) -> bool {
        self.config.load().remote_storage()
    }

    /// Returns the path for errors. A deleted log's directory has an internal name.
    fn public_path(&self) -> PathBuf {
        self.dir.path().with_file_name(self.name())
    }
}
