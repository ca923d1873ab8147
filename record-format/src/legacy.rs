//! Read-only support for magic 0 and 1 messages. Layout: `docs/format/record-batch.md#legacy`.

mod entry;
mod record;
mod records;

pub use entry::LegacyEntry;
pub use record::LegacyRecord;
pub use records::LegacyRecords;
