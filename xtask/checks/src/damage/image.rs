//! The files of a directory in memory, and their single faults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use alluvium_record_format::{Entries, Position};
use alluvium_segment::files;
use anyhow::Result;
use fastrand::Rng;
use fs_err as fs;
use tempfile::TempDir;

/// The number of zeros that are flipped at the end of a preallocated file.
const PADDING: usize = 16;

pub(super) struct Image(BTreeMap<PathBuf, Content>);

struct Content {
    /// The file without most of its trailing zeros.
    bytes: Vec<u8>,
    len: u64,
}

#[derive(Debug)]
pub(super) struct Fault {
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Flipped { at: usize, bit: u8 },
    Emptied,
    Deleted,
}

/// Creates a directory in memory if possible, because each open has several syncs.
pub(super) fn scratch() -> Result<TempDir> {
    Ok(tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?)
}

impl Image {
    pub(super) fn read(dir: &Path) -> Result<Self> {
        let mut all = BTreeMap::new();
        // The reserve only takes up space.
        for path in testkit::files_below(dir).into_iter().filter(|it| !it.ends_with(files::RESERVE))
        {
            let mut bytes = fs::read(&path)?;
            let len = bytes.len().try_into()?;
            bytes.truncate(bytes.iter().rposition(|it| *it != 0).map_or(0, |it| it + 1) + PADDING);
            all.insert(path.strip_prefix(dir)?.into(), Content { bytes, len });
        }
        Ok(Self(all))
    }

    /// Returns a flip in every byte, and the loss of every file and of its content.
    pub(super) fn faults(&self, rng: &mut Rng) -> Vec<Fault> {
        let mut faults = Vec::new();
        for (path, Content { bytes, .. }) in &self.0 {
            let mut kinds = vec![Kind::Deleted, Kind::Emptied];
            for (at, byte) in bytes.iter().enumerate() {
                // Most flips of a digit are a syntax error. The low bits give another number.
                let is_digit = byte.is_ascii_digit() && bytes.is_ascii();
                let bit = rng.u8(..8);
                let bits = if is_digit { 0..=2 } else { bit..=bit };
                kinds.extend(bits.map(|bit| Kind::Flipped { at, bit }));
            }
            faults.extend(kinds.into_iter().map(|kind| Fault { path: path.clone(), kind }));
        }
        faults
    }

    /// Writes the files into a new directory.
    pub(super) fn write(&self, fault: Option<&Fault>) -> Result<TempDir> {
        let dir = scratch()?;
        for (name, Content { bytes, len }) in &self.0 {
            let (path, mut bytes, mut len) = (dir.path().join(name), bytes.clone(), *len);
            fs::create_dir_all(path.parent().unwrap_or(dir.path()))?;
            match fault.filter(|it| it.path == *name).map(|it| it.kind) {
                Some(Kind::Deleted) => continue,
                Some(Kind::Emptied) => len = 0,
                Some(Kind::Flipped { at, bit }) => bytes[at] ^= 1 << bit,
                None => {}
            }
            fs::write(&path, bytes)?;
            fs::File::options().write(true).open(&path)?.set_len(len)?;
        }
        Ok(dir)
    }

    /// Returns whether the fault is in the one field of a batch's offsets that no CRC covers.
    pub(super) fn is_in_base_offset(&self, fault: &Fault) -> bool {
        let Kind::Flipped { at, .. } = fault.kind else { return false };
        let Content { bytes, .. } = &self.0[&fault.path];
        let batches = Entries::new(bytes, Position::new(0)).map_while(Result::ok);
        let mut starts = batches.map(|it| it.position().get() as usize);
        fault.path.extension().is_some_and(|it| it == "log")
            && starts.any(|start| (start..start + 8).contains(&at))
    }
}
