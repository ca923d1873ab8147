//! Reports groups, disk usage, hanging transactions and replica divergence from files alone
//! (feature `repair`). Nothing here writes, locks or maps a file.
//!
//! # Examples
//!
//! ```
//! use alluvium_node::LogDir;
//! use alluvium_repair::inspect::Inventory;
//!
//! let disk = tempfile::tempdir()?;
//! std::fs::create_dir(disk.path().join("orders-0"))?;
//! std::fs::write(disk.path().join("orders-0/00000000000000000000.log.deleted"), [0; 70])?;
//!
//! let mut errors = Vec::new();
//! let inventory = Inventory::read(&[LogDir::new(disk.path())], &mut errors);
//! assert_eq!(inventory.replicas()[0].usage()?.deleted_bytes, 70);
//! assert!(inventory.groups(&mut errors).is_empty() && errors.is_empty());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod diff;
mod groups;
mod inventory;
mod transactions;

use std::path::PathBuf;

use alluvium_metadata::MetadataError;
use alluvium_record_format::Offset;
use alluvium_recovery::FileError;

pub use self::diff::{Divergence, ReplicaDiff, diff};
pub use self::groups::{GroupLag, PartitionLag};
pub use self::inventory::{DiskUsage, Inventory, Replica};
pub use self::transactions::{OpenTransaction, TransactionCheck, TransactionStatus};
use crate::RepairError;
use alluvium_log::ReadError;
use alluvium_node::NodeError;

/// A part of a disk that could not be read. Results that depend on it are incomplete.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InspectError {
    /// A record of an internal topic is malformed or newer than Kafka 4.4.
    #[error("cannot decode the record at offset {offset} of {}", path.display())]
    #[non_exhaustive]
    Record {
        /// The partition directory.
        path: PathBuf,
        /// The offset of the partition's first such record.
        offset: Offset,
        /// The decoder's error.
        source: MetadataError,
    },
    /// Records could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A directory could not be listed or scanned.
    #[error(transparent)]
    Repair(#[from] RepairError),
    /// A checkpoint or `partition.metadata` could not be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A path could not be resolved.
    #[error(transparent)]
    Node(#[from] NodeError),
}

/// Returns the value, or adds the error to `errors`.
fn or_collect<T>(result: Result<T, InspectError>, errors: &mut Vec<InspectError>) -> Option<T> {
    result.map_err(|error| errors.push(error)).ok()
}
