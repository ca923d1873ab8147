#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

#[cfg(feature = "archive")]
pub mod archive;
mod bucket;
mod catalog;
mod error;
mod indexes;
mod json;
mod lineage;
mod log;
mod manifest;
mod segment;

#[doc(no_inline)]
pub use {
    alluvium_log_manager as log_manager, alluvium_recovery::EpochEntry,
    alluvium_sparse_index::AbortedTxn, bytes::Bytes, object_store,
};

pub use bucket::{Batches, Bucket, BucketOptions};
pub use catalog::{Catalog, LocalCatalog, SegmentSet};
pub use error::{Result, TieredError};
pub use indexes::SegmentIndexes;
pub use lineage::{Lineage, Span};
pub use log::{DeletionGuard, RemoteFetch, TieredLog};
pub use manifest::Manifest;
pub use segment::{ObjectKind, PartitionId, RemoteSegment, SegmentKey, SegmentState};
