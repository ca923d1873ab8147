#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod cluster;
mod error;
mod fetch;
mod follower;
mod hold;
mod isr;
mod leader;
mod partition;
mod progress;
mod proposal;
mod storage;
mod sync;

// The lower crate, and its types that appear in this API.
pub use alluvium_log_manager::record_format::LeaderEpoch;
#[doc(no_inline)]
pub use alluvium_log_manager::{
    self as log_manager, AppendError, Appended, Copies, Durability, LeaderRequest, Log, LogError,
    LogManager, ManagerError, Offset, TopicPartition,
};

pub use cluster::{Broker, Cluster, PartitionState, ReplicaConfig};
pub use error::ReplicationError;
pub use fetch::{EpochEnd, FetchOutcome, FetchPosition, FetchResponse, FollowerFetch};
pub use leader::{Acks, CommitState, Leader, PendingCommit};
pub use partition::{Partition, Role};
pub use proposal::{IsrOutcome, IsrProposal, IsrResponse};
pub use storage::{ManagedLog, Storage};
