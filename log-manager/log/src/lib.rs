#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod background;
mod checkpoint_keeper;
mod clock;
mod gaps;
#[doc(hidden)]
pub mod host;
mod keeper;
mod log;
pub mod metrics;
mod notify;
mod reader;
mod retention;
#[cfg(all(test, shuttle))]
#[path = "../schedules/main.rs"]
mod schedules;
mod sync;
mod task_board;
mod trace;

pub use background::{Background, Inline, Scheduler, Task, TaskQueue};
pub use checkpoint_keeper::CheckpointKeeper;
pub use clock::{Clock, ManualClock, SystemClock};
pub use gaps::MissingOffsets;
pub use keeper::OffsetKeeper;
pub use log::{
    AbortedTransaction, AppendError, Appended, CleaningView, Closed, DirHealth, Durability,
    Fetched, FoundOffset, Isolation, LeaderRequest, Log, LogError, LogOptions, LogPosition,
    LogState, OffsetQuery, Place, ShortagePolicy,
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
