//! One partition's part of the `Fetch` exchange between a follower and its leader.

use alluvium_log_manager::Offset;
use alluvium_log_manager::record_format::LeaderEpoch;

/// The position from which a follower fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the caller decodes it from a request")]
pub struct FetchPosition {
    /// The leader epoch in the follower's metadata.
    pub current_leader_epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub fetch_offset: Offset,
    /// The latest epoch in the follower's log.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// The follower's log start offset.
    pub log_start_offset: Offset,
}

/// A leader epoch and the offset at which it ends in the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the caller decodes it from a response")]
#[doc(alias = "DivergingEpoch", alias = "EpochEndOffset")]
pub struct EpochEnd {
    /// The leader's largest epoch at or below the requested one.
    pub epoch: LeaderEpoch,
    /// The first offset after that epoch.
    pub end_offset: Offset,
}

/// The result of [`Leader::follower_fetch`](crate::Leader::follower_fetch).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub struct FollowerFetch {
    /// Set if the follower must truncate. Respond with it immediately, without records.
    pub diverging_epoch: Option<EpochEnd>,
    /// Whether the fetch created an [ISR proposal](crate::Partition::isr_proposal).
    pub has_proposal: bool,
    /// Whether the follower's log start offset moved, which may complete a `DeleteRecords`.
    pub log_start_moved: bool,
}

/// The leader's response to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FetchResponse<'a> {
    /// A successful fetch.
    Records {
        /// The batches, possibly none. A trailing partial batch is ignored.
        batches: &'a [u8],
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start_offset: Offset,
    },
    /// The follower's log diverges from the leader's.
    Diverging(EpochEnd),
    /// The leader's offset range, requested after [`FetchOutcome::OutOfRange`].
    Offsets {
        /// The leader's log start offset.
        earliest: Offset,
        /// The leader's log end offset, not its high watermark.
        latest: Offset,
    },
    /// A Kafka error code.
    Error(i16),
}

/// The effect of a [`FetchResponse`], and the follower's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FetchOutcome {
    /// The batches and offsets were applied. Fetch again.
    Appended,
    /// The log was truncated. Fetch again.
    Truncated,
    /// The role, epoch or position changed since the request, so the response was ignored.
    Stale,
    /// Fetch again after `replica.fetch.backoff.ms`.
    Backoff,
    /// The leader has a newer epoch. Fetches fail until newer metadata is applied.
    Fenced,
    /// Send `ListOffsets` as a replica, with the request's leader epoch, and pass the result as
    /// [`FetchResponse::Offsets`].
    OutOfRange,
    /// The next records are only in remote storage. Rebuild the log from there with
    /// [`Partition::with_follower`](crate::Partition::with_follower).
    MovedToTieredStorage,
}
