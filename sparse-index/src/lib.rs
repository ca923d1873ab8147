#![doc = include_str!("../README.md")]
#![deny(unsafe_code)]
#![warn(
    clippy::arithmetic_side_effects,
    clippy::as_conversions,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used
)]

mod aborted_list;
mod block_keys;
mod builder;
mod claim;
mod entry;
mod error;
mod index_file;
mod lazy;
#[expect(unsafe_code, reason = "the one module that maps files; each use is proved there")]
mod map;
mod mapped_files;
mod neighbours;
mod offset_index;
mod offset_index_file;
pub mod ownership;
mod published;
mod rule;
mod search;
mod shared_methods;
mod time_index;
mod time_index_file;
mod time_skip;
mod transaction_index;
mod transaction_index_file;

// The lower crates, and their types that appear in this API.
#[doc(no_inline)]
pub use alluvium_record_format::{
    self as record_format, BatchHeader, Corruption, Offset, Position, ProducerId, Timestamp,
};

pub use aborted_list::AbortedList;
pub use builder::{BuiltIndexes, IndexBuilder};
pub use claim::DirClaim;
pub use entry::{AbortedTxn, OffsetEntry, TimeEntry};
pub use error::{IndexError, Refusal};
pub use lazy::LazyIndex;
pub use map::MapPermit;
pub use mapped_files::MappedFiles;
pub use neighbours::OffsetNeighbours;
pub use offset_index::OffsetIndex;
pub use offset_index_file::OffsetIndexFile;
pub use rule::{BatchInfo, DueEntries, IndexRule};
pub use time_index::TimeIndex;
pub use time_index_file::TimeIndexFile;
pub use time_skip::{TimeSkip, last_slot};
pub use transaction_index::{CollectedTxns, TransactionIndex};
pub use transaction_index_file::TransactionIndexFile;
