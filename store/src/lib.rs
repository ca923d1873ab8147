#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod atomic;
mod backup;
mod commit_queue;
mod compaction;
mod config;
mod consumer;
mod cursor;
mod deferred;
mod directory;
mod drop_oldest;
mod encode;
mod engine;
mod error;
mod health;
mod idle;
mod journal;
mod keys;
mod limits;
mod log;
mod maintenance;
mod merge;
mod missing;
mod options;
mod point_read;
mod producers;
mod read;
mod read_only;
mod record;
mod record_gaps;
mod reserve;
mod room;
mod state_log;
mod store;
mod stored_record;
#[cfg(feature = "tokio")]
mod stream;
mod tail;
mod tiering;
mod transaction;
mod trim;
mod truncate;
#[cfg(feature = "tokio")]
mod unblocked;
mod units;
mod visibility;

/// The layer below this crate. See [`Log::raw`].
pub use alluvium_log_manager as log_manager;
pub use alluvium_log_manager::{Shortage, TaskFailure, TaskKind, TaskStatus};
/// The batch format and the unit types that [`log_manager`] uses.
pub use alluvium_record_format as record_format;
pub use alluvium_record_format::{Codec, Header, Headers};
pub use atomic::AtomicWrite;
pub use config::Config;
pub use consumer::Consumer;
pub use deferred::PendingAppend;
pub use error::{Error, ErrorKind, Result};
pub use health::{ConsumerStatus, DiskUse, Health, LogStatus};
pub use keys::KeyRecords;
pub use limits::WhenFull;
pub use log::Log;
pub use options::{Durability, Options, set_max_open_files};
pub use read::{Records, read_partition};
pub use read_only::{ReadOnlyLog, ReadOnlyStore};
pub use record::{IntoBytes, Record};
pub use store::Store;
pub use stored_record::{RecordRef, StoredRecord};
#[cfg(feature = "tokio")]
pub use stream::RecordStream;
pub use tail::Tail;
pub use transaction::Transaction;

/// Runs the code in the guides. The files are symlinks, which `cargo package` resolves.
#[cfg(doctest)]
#[doc = include_str!("../guides/embedding.md")]
#[doc = include_str!("../guides/durability.md")]
struct Guides;
