#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod builder;
mod file;
mod filter;
mod hit;
mod indexed_segment;
mod reader;
mod stamp;

/// The batch format and the unit types in this crate's API.
pub use alluvium_record_format as record_format;
pub use builder::KeyIndexBuilder;
pub use file::{KeyIndex, file_name};
pub use filter::{KeyFilter, KeyHash, KeySummary};
pub use hit::Hit;
pub use indexed_segment::IndexedSegment;
pub use reader::{BatchReader, ReadAt};
pub use stamp::SegmentStamp;
