#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod append;
mod error_code;

pub use append::{
    Analysis, AppendOrigin, InvalidBatch, InvalidRecord, LeaderAppend, Prepared, RecordError,
    ValidationError, analyze_replicated, require_complete,
};
pub use error_code::ErrorCode;
