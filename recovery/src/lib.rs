#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(
    clippy::arithmetic_side_effects,
    clippy::as_conversions,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used
)]

mod aborts;
pub mod checked_lines;
mod checkpoint;
mod clean_shutdown;
mod damage;
mod deleted_files;
mod durable;
mod epochs;
mod error;
pub mod evidence;
pub mod journal;
mod loader;
mod meta_properties;
mod partition_metadata;
mod producers;
mod properties;
mod quarantine;
pub mod removal;
mod replay;
mod scan;
mod snapshot;
mod text;

// The lower crates, and their types that appear in this API.
pub use aborts::AbortScan;
#[doc(no_inline)]
pub use alluvium_record_format::{
    self as record_format, Batch, BatchHeader, Corruption, LeaderEpoch, Offset, Position,
    ProducerEpoch, ProducerId, Sequence, Timestamp, Uuid,
};
#[doc(no_inline)]
pub use alluvium_segment::{
    self as segment, Io, PartitionDir, Segment, SegmentConfig, SegmentError, SegmentFileName,
};
#[doc(no_inline)]
pub use alluvium_sparse_index::{self as sparse_index, BatchInfo};
pub use checkpoint::{CheckpointKind, OffsetCheckpoint, RaisedOffsets, TopicPartition};
pub use clean_shutdown::CleanShutdown;
pub use damage::{Damage, DamageKind};
pub use deleted_files::offer_deleted_files;
pub use durable::{replace_file, stage_file, sync_directory};
pub use epochs::{
    EpochEntry, LeaderEpochCache, PendingEpochs, encode_epochs, parse_epochs, read_epochs,
};
pub use error::{FileAction, FileError};
pub use evidence::{Copies, DurableOffset, ResumePoint};
pub use loader::{
    Change, LoadConfig, LoadError, LoadPlan, LoadReport, LoadedLog, Progress, Reason,
    RecoveredSegment, Step, SwapFault, Warning, load, plan, refuse_foreign,
};
pub use meta_properties::{MetaConflict, MetaProperties, MetaVersion};
pub use partition_metadata::PartitionMetadata;
pub use producers::{
    AppendOrigin, AppendRequest, BatchContent, BatchMetadata, BatchPlace, BatchWindow,
    CompletedTxn, OngoingTxn, Prepared, PreparedAppend, ProducerBatch, ProducerEntry,
    ProducerError, ProducerState, ProducerStateConfig, SnapshotDir, SnapshotStore, TxnMarker,
    VerificationGuard, VerificationRequest,
};
pub use properties::Properties;
pub use quarantine::{QuarantineName, QuarantinedFile, list_quarantine};
pub use replay::{Replay, rebuild_producer_state};
pub use scan::{FoundBatch, FoundEntry, ScanConfig};
pub use snapshot::{ProducerSnapshot, SnapshotEntry, encode_snapshot, read_snapshot};
