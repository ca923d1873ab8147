//! Skips the part of a log that is below its resume point: `docs/format/resume-point.md`.

use alluvium_platform::Shortage;
use alluvium_record_format::Offset;
use alluvium_segment::{FileKind, Segment, SegmentFileName, Suffix};

use super::directory::Directory;
use super::recover::Recovery;
use super::state_files::contradicts;
use super::{Change, LoadConfig, LoadReport, Loader, Reason};
use crate::durable::read_start;
use crate::evidence::Prefix;
use crate::{FileError, ResumePoint};

impl Directory {
    /// Reads the resume point. Returns `config` with the recovery point raised to a valid one.
    pub(super) fn read_prefix(&mut self, mut config: LoadConfig) -> Result<LoadConfig, FileError> {
        let is_replacement =
            |it: &SegmentFileName| matches!(it.suffix, Suffix::Swap | Suffix::Cleaned);
        let is_ignored = !config.clean_shutdown && (config.full_scan || config.rebuild_indexes);
        if !self.has_resume_point || is_ignored || self.names().iter().any(is_replacement) {
            return Ok(config);
        }
        let (io, path) = (self.dir().io(), self.path());
        let read = ResumePoint::read(io, path).and_then(|prefix| match prefix {
            // A scan from the point would index a timestamp that hides the larger one.
            Some(prefix) if !config.clean_shutdown && !prefix.confirm(io, path)? => Ok(None),
            prefix => Ok(prefix),
        });
        self.prefix = match read {
            // The scan reports the failure if it concerns a file that the log needs.
            Err(error) if Shortage::of(&error).is_none() => None,
            read => {
                read?.filter(|it| !self.marked.contains(&it.point.base_offset())).map(Into::into)
            }
        };
        if let Some(point) = self.resume_point().filter(|_| !config.clean_shutdown) {
            config.recovery_point = config.recovery_point.max(point.offset());
        }
        Ok(config)
    }

    pub(super) fn resume_point(&self) -> Option<ResumePoint> {
        self.prefix.as_ref().map(|it| it.point)
    }

    /// Gives the `last` segment its largest timestamp, if the resume point or a scan has confirmed
    /// it. The next append would otherwise read every batch header after that timestamp.
    pub(super) fn pass_on_max_timestamp(&self, last: &Segment, report: &LoadReport) {
        let (base, size) = (last.base_offset(), last.size_bytes());
        if let Some(scanned) = report.recovered.iter().rfind(|it| it.base_offset == base) {
            if (scanned.damage.is_none() && size > 0)
                && let Ok(index) = last.time_index()
                && let Some(entry) = index.entry(index.len().saturating_sub(1))
            {
                last.assume_max_timestamp(Some(entry));
            }
        } else if let Some(Prefix { point, is_confirmed: true, .. }) = self.prefix.as_deref()
            && (point.base_offset(), point.position().get()) == (base, size)
        {
            last.assume_max_timestamp(point.max_timestamp());
        }
    }

    /// Deletes the resume point before a change to all of segment `base`, unless it is valid and in
    /// another segment.
    pub(super) fn forget_prefix(&mut self, base: Offset, reason: Reason) -> Result<(), FileError> {
        if self.has_resume_point && self.resume_point().is_none_or(|it| it.base_offset() == base) {
            (self.has_resume_point, self.prefix) = (false, None);
            self.change(Change::RemoveResumePoint, reason)?;
        }
        Ok(())
    }

    /// Replaces the entries of an index from `position` on, unless they equal `tail`.
    pub(super) fn write_index_tail(
        &mut self,
        file: SegmentFileName,
        position: u32,
        tail: &[u8],
    ) -> Result<(), FileError> {
        let bytes = u64::try_from(tail.len()).unwrap_or(u64::MAX);
        if self.len(file)? == bytes.saturating_add(position.into())
            && self.read_end(file, bytes)?.1 == tail
        {
            return Ok(());
        }
        let change = Change::WriteTail { file, position: position.into(), bytes };
        match self.change_with(change, tail.to_vec(), Reason::Unflushed, false) {
            Err(error) if self.can_defer(&error) => {}
            written => return written,
        }
        let len = usize::try_from(position).unwrap_or(usize::MAX);
        let start = read_start(self.dir().io(), &self.dir().file_path(file), len)?;
        self.write_or_defer(file, [&start, tail].concat(), Reason::Unflushed, true).map(drop)
    }
}

impl Loader<'_> {
    /// Returns the prefix that the scan of a segment skips.
    pub(super) fn prefix_of(&self, recovery: Recovery) -> Option<std::sync::Arc<Prefix>> {
        self.directory.prefix.clone().filter(|it| {
            (it.point.base_offset(), Reason::Unflushed) == (recovery.base, recovery.reason)
                && self.directory.has(it.point.offset(), FileKind::Snapshot)
                && !contradicts(&self.epochs, &it.last_batch)
        })
    }
}
