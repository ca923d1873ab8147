#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

#[cfg(feature = "serde")]
mod as_text;
mod gate;
mod manager;
pub mod metrics;

// The lower crates, and their types that appear in this API.
#[doc(inline)]
pub use alluvium_log::{
    AbortFilter, AbortedTransaction, AppendError, Appended, Background, BatchMeta, BatchRecords,
    Changed, CheckpointKeeper, Chunk, CleaningView, Clock, Closed, Committed, DirHealth, Disk,
    DiskCall, Durability, FetchRequest, Fetched, FetchedBytes, FoundOffset, Inline, Isolation,
    Lane, LeaderRequest, Log, LogError, LogOptions, LogPosition, LogSource, LogState, LogVersion,
    ManualClock, MissingOffsets, OffsetKeeper, OffsetQuery, OwnedRecord, OwnedRecords, Place,
    ReadBatch, ReadError, ReadOptions, RecordDecoder, RecordReader, RecordRef, RecordSource,
    RetentionFinding, RetentionPlan, RetentionRule, RetentionState, RetentionVerdict, Scheduler,
    SegmentFate, ShortagePolicy, SystemClock, Task, TaskBoard, TaskFailure, TaskKind, TaskQueue,
    TaskStatus, hosting,
};
#[doc(no_inline)]
pub use alluvium_metadata::{self as metadata, MetadataImage};
#[doc(inline)]
pub use alluvium_node::{
    BrokerConfig, BrokerConfigBuilder, BrokerFile, BrokerLogDirs, BrokerTopics, Checkpoints,
    CleanupPolicy, ClusterMarker, CompressionType, ConfigError, ConfigSource, ConfigValue, DirKind,
    Expected, LogConfig, LogConfigBuilder, LogDir, MetadataLog, MetadataProblem, Node, NodeError,
    NodeKind, NodeOptions, PartitionPath, ServerProperties, StoredConfig, TieringConfig,
    TieringEvidence, TopicConfig, TopicDefaults, UnknownConfig, UnknownKey, config_def,
    with_causes,
};
#[doc(no_inline)]
pub use alluvium_record_format::{
    self as record_format, Batch, BatchBuilder, BatchSettings, BuildError, Codec, Corruption,
    LeaderEpoch, Offset, Position, ProducerId, SimpleRecord, Timestamp, TimestampType, Uuid,
};
#[doc(no_inline)]
pub use alluvium_recovery::{
    self as recovery, CheckpointKind, CleanShutdown, Copies, FileError, LoadError, LoadReport,
    MetaConflict, ProducerEntry, ProducerError, ProducerStateConfig, Progress, QuarantinedFile,
    ScanConfig, TopicPartition, VerificationGuard, VerificationRequest,
};
#[cfg(feature = "repair")]
#[doc(inline)]
pub use alluvium_repair::{self as repair, inspect};
#[doc(no_inline)]
pub use alluvium_segment::{
    self as segment, DirLock, FilePool, FoundRecord, Io, LockError, PartitionDir, PartitionDirName,
    Segment, SegmentConfig, SegmentError, SegmentSlice, platform::Shortage, replace::Replacement,
};
#[doc(inline)]
pub use alluvium_validation::{
    AppendOrigin, ErrorCode, InvalidBatch, InvalidRecord, LeaderAppend, Prepared, RecordError,
    ValidationError,
};
pub use gate::{CleaningGate, NoCleaner};
pub use manager::{
    BrokerIdentity, DeferredLog, DirReport, DirStop, LogManager, ManagerError, ManagerOptions,
    NewLog, ScrubDamage, ScrubDamageKind, ScrubTick, Scrubber, StartProgress, StartReport,
    StopReport,
};
