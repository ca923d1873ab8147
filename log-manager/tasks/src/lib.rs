#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod background;
mod clock;
mod disk;
mod elastic_pool;
mod parallel;
mod pool;
mod task_board;

pub use background::{Background, Inline, Lease, Scheduler, Task, TaskQueue, backoff_ms};
pub use clock::{Clock, ManualClock, SteadyTime, SystemClock};
pub use disk::{Disk, DiskCall, Lane, Tracked};
pub use elastic_pool::ElasticPool;
pub use parallel::parallel_map;
pub use task_board::{TaskBoard, TaskFailure, TaskKind, TaskStatus};
