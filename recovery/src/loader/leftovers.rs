//! Cleans up after an interrupted deletion, compaction or split.

use alluvium_record_format::Offset;
use alluvium_segment::replace::{FileStep, plan_leftovers};
use alluvium_segment::{FileKind, SegmentFileName, Suffix};

use super::directory::Directory;
use super::{Change, Reason};
use crate::FileError;

impl Directory {
    /// Deletes the files of unfinished operations and completes pending swaps.
    pub(super) fn clear_leftovers(&mut self) -> Result<(), FileError> {
        let names = self.names();
        let steps = plan_leftovers(&names, |base| self.swap_end(base))?;
        let mut previous = None;
        for step in steps {
            let stage = Stage::of(step);
            // Directory changes may reach the disk out of order. A `.cleaned` file must outlive the
            // swaps that it marks as unfinished, and replaced segments must be gone before a swap
            // takes its final name.
            let is_next = previous.is_some_and(|previous| previous != stage);
            if is_next && matches!(stage, Stage::Cleaned | Stage::Restore) {
                self.change(Change::SyncNames, Reason::Order)?;
            }
            previous = Some(stage);
            match step {
                FileStep::Remove(name) => self.change(Change::Remove(name), stage.reason())?,
                FileStep::Restore(name) => self.change(Change::Restore(name), stage.reason())?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes indexes that have no log file.
    pub(super) fn remove_orphans(&mut self) -> Result<(), FileError> {
        for name in self.names() {
            let is_index = FileKind::SEGMENT.contains(&name.kind) && name.kind != FileKind::Log;
            if is_index && name.suffix == Suffix::None && !self.has(name.offset, FileKind::Log) {
                self.change(Change::Remove(name), Reason::Orphan)?;
            }
        }
        Ok(())
    }

    fn swap_end(&mut self, base: Offset) -> Result<Offset, FileError> {
        let log = SegmentFileName::new(base, FileKind::Log).with_suffix(Suffix::Swap);
        Ok(self.tail(log)?.next_offset)
    }
}

/// A group of steps that may reach the disk in any order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Deletes `.deleted` and unfinished `.swap` files.
    LeftOver,
    /// Deletes `.cleaned` files.
    Cleaned,
    /// Deletes the files that a `.swap` replaces.
    Replaced,
    /// Renames `.swap` files to their final names.
    Restore,
}

impl Stage {
    const fn of(step: FileStep) -> Self {
        match step {
            FileStep::Remove(SegmentFileName { suffix: Suffix::Cleaned, .. }) => Self::Cleaned,
            FileStep::Remove(SegmentFileName { suffix: Suffix::None, .. }) => Self::Replaced,
            FileStep::Restore(_) => Self::Restore,
            _ => Self::LeftOver,
        }
    }

    const fn reason(self) -> Reason {
        match self {
            Self::LeftOver | Self::Cleaned => Reason::LeftOver,
            Self::Replaced | Self::Restore => Reason::Swap,
        }
    }
}
