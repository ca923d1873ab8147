//! One partition's part of the `AlterPartition` exchange between a leader and the controller.

use alluvium_log_manager::record_format::LeaderEpoch;

/// An ISR change for the controller to commit.
///
/// Send it with the leader recovery state `RECOVERED` (0): an open log needs no further recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "AlterPartition")]
pub struct IsrProposal {
    /// Distinguishes otherwise equal proposals. It is not sent to the controller.
    pub id: u64,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: i32,
    /// The node id and broker epoch of each member. An unknown broker epoch is -1.
    pub isr: Vec<(i32, i64)>,
}

/// The controller's response to an [`IsrProposal`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IsrResponse {
    /// The controller committed the change.
    Committed {
        /// The current leader epoch.
        leader_epoch: LeaderEpoch,
        /// The new partition epoch.
        partition_epoch: i32,
        /// The new ISR.
        isr: Vec<i32>,
    },
    /// The partition's Kafka error code. After a top-level error, resend the proposal instead.
    Error(i16),
}

/// The effect of an [`IsrResponse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IsrOutcome {
    /// The new ISR is in effect.
    Committed,
    /// The controller rejected the change, and the previous ISR is in effect.
    Rejected,
    /// The change may have been committed. It stays pending until newer metadata is applied.
    AwaitingMetadata,
    /// Send the proposal again after a backoff.
    Retry,
    /// The proposal is no longer pending, so the response was ignored.
    Stale,
}
