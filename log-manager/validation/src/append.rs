//! Validation, offset assignment and recompression of batches before they are appended.

mod analysis;
mod check;
mod error;
mod prepare;
mod rebuild;
mod records;

pub use alluvium_recovery::AppendOrigin;
pub use error::{InvalidBatch, InvalidRecord, RecordError, ValidationError};
pub use prepare::{LeaderAppend, Prepared};

pub use analysis::{Analysis, analyze_replicated, check_batch_size, require_complete};
