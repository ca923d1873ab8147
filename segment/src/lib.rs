#![doc = include_str!("../README.md")]
#![deny(unsafe_code)]

mod active;
mod config;
mod descriptors;
mod dir_lock;
mod error;
pub mod files;
mod headers;
mod index_slot;
mod io;
mod listing;
mod names;
pub mod page_cache;
mod partition_dir;
mod pool;
mod published;
mod recover;
pub mod replace;
mod segment;
mod shared_file;
mod slice;
mod topic_name;
mod truncations;
mod verified_entries;
mod walk;

// The lower crates, and their types that appear in this API.
#[doc(no_inline)]
pub use alluvium_record_format::{
    self as record_format, BatchHeader, Corruption, Entry, LeaderEpoch, Offset, Position, Timestamp,
};
#[doc(no_inline)]
pub use alluvium_sparse_index::{
    self as sparse_index, AbortedTxn, BuiltIndexes, CollectedTxns, IndexError, OffsetEntry,
    TimeEntry,
};

pub use active::{ActiveSegment, Birth, RollInput, RollReason};
pub use alluvium_platform as platform;
pub use alluvium_sparse_index::ownership;
pub use config::SegmentConfig;
pub use dir_lock::{DirLock, LOCK_FILE, LockError, LockHolder};
pub use error::{IoOp, SegmentError};
pub use headers::BatchAt;
pub use io::{Io, IoCall, IoHook, IoVerdict};
pub use listing::Listing;
pub use names::{FileKind, PartitionDirName, PartitionDirState, SegmentFileName, Suffix};
pub use partition_dir::{Owner, PartitionDir};
pub use pool::{FilePool, PoolShortfall};
pub use segment::{FoundRecord, OffsetIndexView, Segment, Tail, TimeIndexView};
pub use slice::SegmentSlice;
pub use topic_name::{NameError, validate_topic};
pub use walk::{
    BatchWalker, CorruptRange, EntryHead, RawHeader, Resync, SkippingWalker, Span, WalkStep,
};
