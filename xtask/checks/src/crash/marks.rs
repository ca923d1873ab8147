//! Marks: annotations that the traced process writes between its system calls.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;
use xtask::workspace;

use super::trace::DONE;

/// The file in which the process announces and acknowledges its operations.
pub(crate) const MARKS: &str = "marks";

/// Writes the marks for the logs under one root directory.
#[derive(Debug)]
pub(super) struct Marks {
    file: File,
    root: PathBuf,
    /// The last reported inode and contents of each index file. Compaction replaces the inode.
    shown: BTreeMap<PathBuf, (u64, Vec<u8>)>,
}

impl Marks {
    pub(super) fn new(root: &Path) -> Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(root.join(MARKS));
        let file = file.context("cannot open the marks file")?;
        Ok(Self { file, root: root.to_path_buf(), shown: BTreeMap::new() })
    }

    /// Writes a mark with a single system call, so that the trace has it in one piece.
    pub(super) fn emit(&mut self, text: &str) -> Result<()> {
        let line = format!("{text}\n");
        self.file.write_all(line.as_bytes()).context("cannot write a mark")
    }

    /// Reports changed index files, because stores to mapped pages do not appear in the trace.
    pub(super) fn report_indexes(&mut self) -> Result<()> {
        for dir in ["a", "b"].map(|dir| self.root.join(dir)) {
            if !dir.is_dir() {
                continue;
            }
            for partition in workspace::entries(&dir)? {
                if partition.is_dir() {
                    self.report_indexes_of(&partition)?;
                }
            }
        }
        self.emit(DONE)
    }

    fn report_indexes_of(&mut self, partition: &Path) -> Result<()> {
        for path in workspace::entries(partition)? {
            let name = workspace::name(&path);
            if !name.contains(".index") && !name.contains(".timeindex") {
                continue;
            }
            let file = (fs::metadata(&path)?.ino(), fs::read(&path)?);
            if self.shown.get(&path) != Some(&file) {
                let mut hex = String::new();
                for byte in &file.1 {
                    write!(hex, "{byte:02x}")?;
                }
                self.emit(&format!("mapped {} {hex}", path.display()))?;
                self.shown.insert(path, file);
            }
        }
        Ok(())
    }
}
