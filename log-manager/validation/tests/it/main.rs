//! Integration tests for validation, without a log.

mod batches;
mod leader;
mod old_formats;
mod prepared;
mod replicated;
