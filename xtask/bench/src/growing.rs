//! The append baseline: `pwrite` at the end of a growing file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use anyhow::{Context, Result};

use super::batches::Batches;
use super::pair::Slice;

/// The size at which both sides start a new file.
pub(super) const FILE_BYTES: usize = 128 << 20;

/// Writes each buffer with one `pwrite`.
#[derive(Debug)]
pub(super) struct GrowingFile<'a> {
    path: PathBuf,
    batches: &'a Batches,
    file: Option<File>,
    at: u64,
}

impl<'a> GrowingFile<'a> {
    /// Creates a baseline that writes to `path`.
    pub(super) const fn new(path: PathBuf, batches: &'a Batches) -> Self {
        Self { path, batches, file: None, at: 0 }
    }
}

impl Slice for GrowingFile<'_> {
    fn prepare(&mut self) -> Result<()> {
        if self.file.is_none() || self.at >= FILE_BYTES as u64 {
            self.file = Some(File::create(&self.path).context("cannot create the baseline file")?);
            self.at = 0;
        }
        Ok(())
    }

    fn run(&mut self) -> Result<u64> {
        let file = self.file.as_ref().context("slice not prepared")?;
        for batch in self.batches.iter() {
            file.write_all_at(batch, self.at).context("cannot write")?;
            self.at += batch.len() as u64;
        }
        Ok(self.at)
    }
}
