//! Errors from the broker's state files.

use std::io;
use std::path::PathBuf;

use alluvium_recovery::{Damage, FileError};

/// An error reading or writing a state file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is corrupt", path.display())]
    Damaged { path: PathBuf, source: Damage },
    #[error(transparent)]
    Write { source: FileError },
}
