#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod aborted;
mod bits;
mod bounds;
mod build;
mod clean;
mod comparison;
mod error;
mod group;
mod hash;
mod host;
mod keys;
mod lags;
mod manager;
mod memory;
mod offset_map;
mod open_log;
mod options;
mod output;
mod pipeline;
mod plan;
mod recorded;
mod report;
mod rewrite;
mod room;
mod rules;
mod scan;
mod status;
mod transactions;
mod writeback;

// The lower crates, and their types that appear in this API.
pub use alluvium_log_manager::tasks::Clock;
#[doc(no_inline)]
pub use alluvium_log_manager::{
    self as log_manager, BrokerConfig, LogConfig, LogError, LogManager, ManagerError,
};
#[doc(no_inline)]
pub use alluvium_record_format::{
    self as record_format, BuildError, Corruption, Offset, Position, ProducerEpoch, ProducerId,
    Timestamp,
};
#[doc(no_inline)]
pub use alluvium_recovery::{self as recovery, TopicPartition};
#[doc(no_inline)]
pub use alluvium_segment::{
    self as segment, Segment, SegmentConfig, SegmentError, platform::file::DiskSpace,
    replace::Replacement,
};
#[doc(no_inline)]
pub use alluvium_sparse_index::{self as sparse_index, AbortedTxn};

pub use clean::{Cleaner, clean};
pub use error::CleanError;
pub use host::{CleanHost, LeaveOld, Offline, Progress};
pub use lags::CompactionLags;
pub use manager::{
    CleanerGate, CleanerStats, DirtyRange, LogCleaner, LogCleanerConfig, Outcome, PausedThreads,
    RetryPolicy, Round, Uncleanable,
};
pub use offset_map::OffsetMap;
pub use open_log::clean_log;
pub use options::{ActiveProducers, CleanOptions, CleanerConfig};
pub use report::{CleanReport, CleanedGroup, CleanedSegment, Counts};

/// Names of the metrics reported through the `metrics` facade, with their Kafka equivalents.
pub mod metrics {
    pub use crate::manager::metrics::*;
}
