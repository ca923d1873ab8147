//! Builds a new replica's state from the bucket.

use alluvium_log_manager::Offset;
use alluvium_record_format::LeaderEpoch;
use alluvium_recovery::{EpochEntry, parse_epochs};
use bytes::Bytes;

use crate::error::Fault;
use crate::segment::epoch_at;
use crate::{ObjectKind, Result, SegmentState, TieredError, TieredLog};

impl TieredLog {
    /// Handles `OFFSET_MOVED_TO_TIERED_STORAGE` on a follower. Returns the next offset to fetch.
    ///
    /// Finds the remote segment with the offset before `leader_local_start`, which has `epoch` on
    /// the leader. Empties the local log and restarts it after that segment, with the segment's
    /// leader epochs and producer state.
    ///
    /// # Errors
    ///
    /// Returns `NotReady` if the catalog has no such segment yet. That error, and any error of the
    /// bucket, leaves the log unchanged.
    pub fn build_replica(
        &self,
        leader_local_start: Offset,
        epoch: LeaderEpoch,
        leader_log_start: Offset,
    ) -> Result<Offset> {
        self.prepare_replica(leader_local_start, epoch, leader_log_start)?()
    }

    /// Downloads what [`build_replica`](Self::build_replica) needs, and returns the step that
    /// changes the log. That step sends no request, so it can run under the replica's lock.
    ///
    /// # Errors
    ///
    /// Fails like `build_replica`.
    pub fn prepare_replica(
        &self,
        leader_local_start: Offset,
        epoch: LeaderEpoch,
        leader_log_start: Offset,
    ) -> Result<impl FnOnce() -> Result<Offset>> {
        let is_remote = leader_local_start > leader_log_start;
        let state = is_remote.then(|| self.state_before(leader_local_start, epoch)).transpose()?;
        Ok(move || {
            let Some((next, epochs, snapshot)) = state else {
                self.log.truncate_fully_and_start_at(leader_log_start, None)?;
                return Ok(leader_log_start);
            };
            self.log.tiering().restart_from_remote(next, leader_log_start, &epochs, &snapshot)?;
            Ok(next)
        })
    }

    /// Returns the next offset, leader epochs and producer snapshot of the preceding segment.
    fn state_before(
        &self,
        leader_local_start: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(Offset, Vec<EpochEntry>, Bytes)> {
        let (previous, segments) =
            (Offset::new(leader_local_start.get().saturating_sub(1)), self.catalog.segments()?);
        let segment = (segments.iter())
            .filter(|it| it.state == SegmentState::CopyFinished)
            .filter(|it| (it.key.start_offset..=it.end_offset).contains(&previous))
            .filter(|it| epoch_at(&it.epochs, previous) == epoch)
            // If an unclean election abandoned the tail of one, the other has the later epoch.
            .max_by_key(|it| epoch_at(&it.epochs, it.end_offset))
            .ok_or(TieredError::NotReady)?;
        let (indexes, next) = (self.bucket.indexes(segment)?, segment.next_offset());
        let epochs = parse_epochs(&indexes.leader_epochs).unwrap_or_default();
        if epochs.is_empty() || indexes.producer_snapshot.is_empty() {
            let fault = Fault::corrupt("it lacks the leader epochs or the producer snapshot");
            return Err(self.bucket.blame(&segment.key, ObjectKind::Indexes)(fault));
        }
        Ok((next, epochs, indexes.producer_snapshot))
    }
}
