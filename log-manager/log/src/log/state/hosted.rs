//! Persists the offsets of a managed log between its manager's periodic checkpoints.

use std::sync::atomic::Ordering;

use alluvium_platform::Shortage;
use alluvium_record_format::Offset;
use alluvium_recovery::FileError;

use crate::log::{Log, LogError, Shared};
use crate::{OffsetKeeper, TaskKind};

impl Log {
    /// Stores the log start offset and the high watermark, unless the caller is the host.
    pub(super) fn save_hosted_offsets(&self) -> Result<(), LogError> {
        self.save_hosted_start()?;
        if self.is_unhosted {
            return Ok(());
        }
        self.shared.with_host_keeper(|it| it.save_high_watermark(self.high_watermark())).map(drop)
    }

    /// Stores the log start offset or schedules a retry, unless the caller is the host.
    pub(in crate::log) fn save_hosted_start(&self) -> Result<(), LogError> {
        if self.is_unhosted {
            return Ok(());
        }
        self.shared.defer(TaskKind::Checkpoint, self.shared.keep_hosted_start())
    }
}

impl Shared {
    /// Stores the log start offset of a managed log, unless its first segment implies it.
    pub(in crate::log) fn keep_hosted_start(&self) -> Result<(), LogError> {
        let is_kept = self.with_host_keeper(|keeper| {
            // Loaded first: a truncation moves the log start offset before it lifts the limit.
            let limit = Offset::new(self.log_start_limit.load(Ordering::Acquire));
            let start = self.log_start().min(limit);
            Ok(!self.needs_log_start_entry(start) || keeper.keep_log_start(start)?)
        })?;
        let full = || LogError::directory(&self.dir.path(), Shortage::Space);
        let skipped = (is_kept == Some(false)).then(full);
        skipped.filter(|error| self.health.tolerates(error)).map_or(Ok(()), Err)
    }

    /// Calls the keeper of an open, managed log. The flush lock excludes a truncation.
    fn with_host_keeper<T>(
        &self,
        save: impl FnOnce(&dyn OffsetKeeper) -> Result<T, FileError>,
    ) -> Result<Option<T>, LogError> {
        let Some(keeper) = self.host.get().and(self.keeper.as_deref()) else { return Ok(None) };
        let _running = self.in_flight.begin();
        let _flushing = self.flushing.lock();
        self.health.check()?;
        // After a concurrent close, the manager writes the final offsets.
        let saved = self.check_open().is_ok().then(|| save(keeper));
        saved.transpose().map_err(|error| self.failed(error))
    }
}
