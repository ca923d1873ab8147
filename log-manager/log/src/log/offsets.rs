//! Stores a log's recovery point, log start offset and high watermark.
//!
//! | Owner | Stored in | Written |
//! |---|---|---|
//! | The log | Its state file, and any checkpoints of its log directory | After each change |
//! | A manager | The checkpoints | By the keeper when a change needs it, and periodically |
//! | The caller | Its keeper, and a state file that already exists | As the keeper asks |

mod log_start;
mod save;
pub(super) mod state;
mod state_files;

use std::sync::Arc;

use alluvium_node::PartitionPath;
use alluvium_record_format::Offset;
use alluvium_recovery::FileError;
use alluvium_segment::{DirLock, Io};

use self::state::LogState;
use self::state_files::StateFiles;
use super::LogOptions;
use crate::hosting::OffsetKeeper;
use crate::sync::{AtomicI64, Mutex};

/// The places in which a log's offsets are stored. No other type calls the keeper.
#[derive(Debug)]
pub(super) struct OffsetStore {
    /// The files that the log writes itself. Locked after the flush lock.
    files: Option<Mutex<StateFiles>>,
    keeper: Option<Arc<dyn OffsetKeeper>>,
    /// Upper bound for the checkpointed log start offset while a truncation is in progress.
    log_start_limit: AtomicI64,
    /// The log start offset that is being stored before it takes effect, or 0.
    pending_log_start: AtomicI64,
}

impl OffsetStore {
    /// Reads a log's state, applies the caller's overrides, and marks the log as in use.
    pub(super) fn open(
        io: &Io,
        partition: &PartitionPath,
        lock: &DirLock,
        options: &mut LogOptions,
        is_new: bool,
    ) -> Result<(LogState, Self), FileError> {
        let (state, files) = StateFiles::open(io, partition, lock, options, is_new)?;
        let (files, keeper) = (files.map(Mutex::new), options.keeper.clone());
        let [log_start_limit, pending_log_start] = [i64::MAX, 0].map(AtomicI64::new);
        Ok((state, Self { files, keeper, log_start_limit, pending_log_start }))
    }

    /// Durably lowers the keeper's recovery point to `offset`.
    pub(super) fn lower_recovery_point(&self, offset: Offset) -> Result<(), FileError> {
        let Some(keeper) = &self.keeper else { return Ok(()) };
        keeper.lower(offset)
    }

    /// See [`OffsetKeeper::allow_resume`].
    pub(super) fn allow_resume(&self, offset: Offset) -> Result<(), FileError> {
        self.keeper.as_ref().map_or(Ok(()), |it| it.allow_resume(offset))
    }
}
