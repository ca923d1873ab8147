#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod append;
mod background;
mod checkpoint_keeper;
mod clock;
mod config;
mod error_code;
mod gaps;
mod gate;
#[cfg(feature = "repair")]
pub mod inspect;
mod keeper;
mod log;
mod manager;
pub mod metrics;
mod node;
mod notify;
mod reader;
#[cfg(feature = "repair")]
pub mod repair;
mod retention;
#[cfg(all(test, shuttle))]
mod schedules;
mod sync;
mod task_board;

// The lower crates, and their types that appear in this API.
#[doc(no_inline)]
pub use alluvium_metadata::{self as metadata, MetadataImage};
#[doc(no_inline)]
pub use alluvium_record_format::{
    self as record_format, Batch, BatchBuilder, BatchSettings, BuildError, Codec, Corruption,
    LeaderEpoch, Offset, Position, ProducerId, SimpleRecord, Timestamp, TimestampType, Uuid,
};
#[doc(no_inline)]
pub use alluvium_recovery::{
    self as recovery, CheckpointKind, CleanShutdown, FileError, LoadError, LoadReport,
    MetaConflict, ProducerEntry, ProducerError, ProducerStateConfig, Progress, QuarantinedFile,
    ScanConfig, TopicPartition, VerificationGuard, VerificationRequest,
};
#[doc(no_inline)]
pub use alluvium_segment::{
    self as segment, DirLock, FilePool, FoundRecord, Io, LockError, PartitionDir, PartitionDirName,
    Segment, SegmentConfig, SegmentError, SegmentSlice, platform::Shortage, replace::Replacement,
};

pub use append::{
    AppendOrigin, InvalidBatch, InvalidRecord, LeaderAppend, Prepared, RecordError, ValidationError,
};
pub use background::{Background, Inline, Scheduler, Task, TaskQueue};
pub use checkpoint_keeper::CheckpointKeeper;
pub use clock::{Clock, ManualClock, SystemClock};
pub use config::{
    BrokerConfig, BrokerConfigBuilder, CleanupPolicy, CompressionType, ConfigError, Expected,
    LogConfig, LogConfigBuilder, TieringConfig, UnknownKey,
};
pub use error_code::ErrorCode;
pub use gaps::MissingOffsets;
pub use gate::{CleaningGate, NoCleaner};
pub use keeper::OffsetKeeper;
pub use log::{
    AbortedTransaction, AppendError, Appended, CleaningView, Closed, DirHealth, Durability,
    Fetched, FoundOffset, Isolation, LeaderRequest, Log, LogError, LogOptions, LogPosition,
    LogState, OffsetQuery, Place, ShortagePolicy,
};
pub use manager::{
    BrokerIdentity, DirReport, DirStop, LogManager, ManagerError, ManagerOptions, NewLog,
    ScrubDamage, ScrubDamageKind, ScrubTick, Scrubber, StartProgress, StartReport, StopReport,
};
pub use node::{
    BrokerTopics, Checkpoints, ClusterMarker, ConfigSource, ConfigValue, DirKind, LogDir,
    MetadataLog, MetadataProblem, Node, NodeError, NodeKind, NodeOptions, PartitionPath,
    ServerProperties, StoredConfig, TieringEvidence, TopicConfig, TopicDefaults, UnknownConfig,
};
pub use notify::{Changed, LogVersion};
pub use reader::{
    AbortFilter, BatchMeta, BatchRecords, Chunk, FetchRequest, LogSource, OwnedRecord,
    OwnedRecords, ReadBatch, ReadError, ReadOptions, RecordDecoder, RecordReader, RecordRef,
    RecordSource,
};
pub use retention::{
    RetentionFinding, RetentionPlan, RetentionRule, RetentionState, RetentionVerdict, SegmentFate,
};
pub use task_board::{TaskBoard, TaskFailure, TaskKind, TaskStatus};
