//! The operations that tiered storage needs from the local log.

use alluvium_node::LogConfig;
use alluvium_record_format::Offset;
use alluvium_recovery::{EpochEntry, ProducerSnapshot};

use crate::hosting::Tiering;
use crate::log::{Goal, Log, LogError};
use crate::retention::RetentionRule;

const LOCAL_RULES: &[RetentionRule] = &[RetentionRule::Size, RetentionRule::Time];

impl Tiering<'_> {
    /// Applies `local.retention.*` to the segments below `uploaded`, and returns the number
    /// deleted. The log start offset does not move. Does nothing unless the log is tiered.
    ///
    /// All local records below `uploaded` must be durable in remote storage. An expired active
    /// segment is rolled, so that it can be uploaded.
    ///
    /// # Errors
    ///
    /// Fails like [`delete_old_segments`](Log::delete_old_segments).
    pub fn delete_uploaded_segments(self, uploaded: Offset) -> Result<usize, LogError> {
        let (shared, Some(local)) = (&self.log.shared, self.log.local_retention()) else {
            return Ok(0);
        };
        let deleted = self.log.apply_retention(LOCAL_RULES, &local, Some(uploaded))?;
        for &rule in LOCAL_RULES {
            let (segments, state) = (shared.owned_segments(), shared.retention_state(None));
            if segments.len() == 1 && shared.count_for(rule, &local, &segments, state)? == 1 {
                self.log.roll()?;
            }
        }
        Ok(deleted)
    }

    /// Returns the offset below which [`delete_uploaded_segments`](Self::delete_uploaded_segments)
    /// would delete the local segments now, so that the caller can check their remote copies first.
    ///
    /// # Errors
    ///
    /// Returns `Segment` if timestamps cannot be read.
    pub fn local_retention_end(self, uploaded: Offset) -> Result<Offset, LogError> {
        let (shared, mut kept) = (&self.log.shared, self.log.shared.owned_segments());
        let state = shared.retention_state(Some(uploaded));
        let Some(local) = self.log.local_retention() else { return Ok(kept.first().base_offset()) };
        for &rule in LOCAL_RULES {
            while let count @ 1.. = shared.count_for(rule, &local, &kept, state)? {
                if count == kept.len() {
                    return Ok(state.high_watermark);
                }
                kept = kept.without_first(count).into();
            }
        }
        Ok(kept.first().base_offset())
    }

    /// Makes a tiered log local again. The log start offset advances past the remote-only records.
    ///
    /// The log reopens as tiered while its directory has an `alluvium-remote-segments` catalog.
    ///
    /// # Errors
    ///
    /// Fails like [`increment_log_start_offset`](Log::increment_log_start_offset).
    pub fn disable_tiering(self) -> Result<(), LogError> {
        // The log records and retries a failure to store the config.
        drop(self.log.make_local());
        let start = self.log.local_log_start_offset();
        self.log.hosting().raise_high_watermark(start)?;
        self.log.increment_log_start_offset(start).map(drop)
    }

    /// Deletes all local records and restarts the log at `offset`, with the leader epochs and the
    /// producer snapshot of the remote segment that ends there.
    ///
    /// Both are durable before the new segment exists, so a crash never leaves a log at `offset`
    /// without them.
    ///
    /// Source: `TierStateMachine.buildRemoteLogAuxState` in Kafka.
    ///
    /// # Errors
    ///
    /// Fails like [`truncate_fully_and_start_at`](Log::truncate_fully_and_start_at).
    /// Returns `Directory` and changes nothing if the snapshot is invalid.
    pub fn restart_from_remote(
        self,
        offset: Offset,
        log_start_offset: Offset,
        epochs: &[EpochEntry],
        producer_snapshot: &[u8],
    ) -> Result<(), LogError> {
        ProducerSnapshot::parse(producer_snapshot)
            .map_err(|it| LogError::directory(&self.log.dir().path(), it))?;
        let goal = Goal::AfterRemote(epochs.to_vec(), producer_snapshot.to_vec());
        self.log.truncate(log_start_offset..offset, goal).map(drop)
    }
}

impl Log {
    /// Returns the config whose retention is the local one, if that applies.
    fn local_retention(&self) -> Option<LogConfig> {
        let config = self.config();
        (config.remote_storage() && !config.tiering().copy_disable)
            .then(|| config.with_local_retention())
    }
}
