//! Confirms a sync through a descriptor that was opened after the writes.
//!
//! The kernel reports a failed writeback to such a descriptor only if no other has taken the error,
//! and the inode has stayed in memory. Otherwise only the disk can tell.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use alluvium_platform::Shortage;
use alluvium_platform::writeback::has_lost_writes;
use alluvium_record_format::{Corruption, Position};
use alluvium_sparse_index::AbortedTxn;

use super::Segment;
use crate::error::{IoOp, SegmentError};
use crate::names::FileKind;
use crate::page_cache::drop_pages;
use crate::walk::{BatchWalker, WalkStep};

const LOST: &str = "the kernel has lost unsynced writes";

impl Segment {
    /// Fails like a sync unless the disk has valid batches from `from` to the end of the segment.
    pub(super) fn read_back(&self, file: &Arc<File>, from: Position) -> Result<(), SegmentError> {
        let path = self.path(FileKind::Log);
        loop {
            let truncations = self.log.truncations().count();
            let end = self.size_bytes();
            let (io, range) = (self.dir.io().clone(), (from.get().min(end), end));
            let mut fault = self.compare_with_disk(file, range).err();
            if fault.is_none() {
                let mut walker = BatchWalker::new(io, Arc::clone(file), path.clone(), range);
                let corruption = first_corruption(&mut walker)?;
                fault = corruption.map(|it| io::Error::other(format!("{LOST}: {it}")));
            }
            let Some(source) = fault else { return Ok(()) };
            if self.log.truncations().count() == truncations {
                return Err(SegmentError::io(IoOp::Sync, path, from.get(), source));
            }
        }
    }

    fn compare_with_disk(&self, file: &File, (from, end): (u32, u32)) -> io::Result<()> {
        let bytes = u64::from(from)..u64::from(end);
        // Direct reads need a file description of their own.
        let own = {
            let (_no_rename, dir) = (self.log.hold(), self.dir.pin());
            File::open(dir.join(self.name(FileKind::Log).to_string()))
        };
        match own {
            Ok(own) if has_lost_writes(&own, bytes.clone())? => Err(io::Error::other(LOST)),
            Ok(_) => Ok(()),
            // A commit must not depend on a free descriptor. The next read then shows the disk.
            Err(error) if Shortage::of(&error).is_some() => drop_pages(file, &bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Fails unless the synced transaction index in `file` begins with `aborts` on the disk.
pub(super) fn check_aborts(file: &File, aborts: &[AbortedTxn]) -> io::Result<()> {
    let expected: Vec<u8> = aborts.iter().flat_map(|it| it.to_bytes()).collect();
    let (len, mut stored) = (expected.len() as u64, vec![0; expected.len()]);
    let is_whole = file.metadata()?.len() >= len && !has_lost_writes(file, 0..len)?;
    if is_whole && file.read_exact_at(&mut stored, 0).map(|()| stored == expected)? {
        return Ok(());
    }
    Err(io::Error::other(LOST))
}

/// Checks the checksum of every remaining batch, in constant memory.
fn first_corruption(walker: &mut BatchWalker) -> Result<Option<Corruption>, SegmentError> {
    loop {
        let checked = match walker.step()? {
            WalkStep::Entry(head) => walker.check_crc(&head)?,
            WalkStep::Corrupt(corruption) => Err(corruption),
            WalkStep::End => return Ok(None),
        };
        if let Err(corruption) = checked {
            return Ok(Some(corruption));
        }
    }
}
