#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod append;
mod error_code;

// The lower crates, and their types that appear in this API.
#[doc(no_inline)]
pub use {alluvium_node::LogConfig, alluvium_record_format as record_format};

pub use append::{
    Analysis, AppendOrigin, InvalidBatch, InvalidRecord, LeaderAppend, Prepared, RecordError,
    ValidationError, analyze_replicated, check_batch_size, require_complete,
};
pub use error_code::ErrorCode;
