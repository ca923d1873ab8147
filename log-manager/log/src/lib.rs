#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod gaps;
pub mod hosting;
mod log;
pub mod metrics;
mod notify;
mod reader;
mod retention;
#[cfg(all(test, shuttle))]
#[path = "../schedules/main.rs"]
mod schedules;
mod sync;
mod trace;

pub use alluvium_node::{CheckpointKeeper, OffsetKeeper};
pub use alluvium_recovery::Copies;
pub use alluvium_tasks::{
    Background, Clock, Disk, DiskCall, Inline, Lane, ManualClock, Scheduler, SystemClock, Task,
    TaskBoard, TaskFailure, TaskKind, TaskQueue, TaskStatus,
};
pub use gaps::MissingOffsets;
pub use log::{
    AbortedTransaction, AppendError, Appended, CleaningView, Closed, Committed, DirHealth,
    Durability, Fetched, FetchedBytes, FoundOffset, Isolation, LeaderRequest, Log, LogError,
    LogOptions, LogPosition, LogState, OffsetQuery, Place, ShortagePolicy,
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
