//! A view of the partition directory that includes the applied or planned changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use alluvium_record_format::{Offset, Position};
use alluvium_segment::{FileKind, Io, PartitionDir, SegmentFileName, Suffix};

use super::apply::PlannedStep;
use super::names::{is_known, is_temporary};
use super::snapshots::Snapshots;
use super::{Change, Reason, Step};
use crate::durable::{read_range, read_start};
use crate::evidence::{Prefix, parse_marker};
use crate::producers::is_snapshot;
use crate::scan::LogFile;
use crate::snapshot::read_snapshot_bytes;
use crate::{Damage, DamageKind, FileAction, FileError, QuarantineName};

/// The names and sizes of the segment files and of the quarantine files.
pub(super) type Listing = (Vec<(SegmentFileName, u64)>, BTreeMap<QuarantineName, Option<u64>>);

/// The loader's view of a log's files.
///
/// A load applies each change immediately. A plan only records it, so all passes must access
/// segment files through this type.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Directory {
    dir: Arc<PartitionDir>,
    path: PathBuf,
    is_plan: bool,
    files: BTreeMap<SegmentFileName, FileState>,
    /// The cached base offsets. Cleared when a log file is added or removed.
    bases: Option<Arc<[Offset]>>,
    pub(super) snapshots: Snapshots,
    /// The quarantine names in use, with the sizes of the regular files that predate this load.
    pub(super) quarantined: BTreeMap<QuarantineName, Option<u64>>,
    /// The base offsets of the segments that had a corruption marker before this load.
    pub(super) marked: BTreeSet<Offset>,
    pub(super) has_durable_offset: bool,
    pub(super) has_resume_point: bool,
    /// The part of the log below a valid resume point.
    pub(super) prefix: Option<Arc<Prefix>>,
    /// Whether a full disk postpones the write of a derived file.
    pub(super) defers_writes: bool,
    /// The files whose write was postponed, and the content of the transaction indexes among them.
    pub(super) deferred: BTreeSet<SegmentFileName>,
    pub(super) deferred_aborts: BTreeMap<Offset, Vec<u8>>,
    foreign: Vec<String>,
    steps: Vec<PlannedStep>,
}

/// The location of a file's content.
#[derive(Clone, Debug)]
struct FileState {
    /// The name on disk, which a plan does not change.
    on_disk: SegmentFileName,
    /// The start position within the file on disk. Nonzero only after a planned split.
    start: u32,
    /// The cached length.
    len: Option<u64>,
    /// The content of a planned write.
    content: Option<Arc<[u8]>>,
}

/// Directory entries that are handled after the listing is complete.
#[derive(Debug, Default)]
struct Deferred {
    /// Entries that are named like log files but are not regular files.
    non_files: Vec<SegmentFileName>,
    /// Temporary files and dangling symlinks to delete.
    temporary: Vec<PathBuf>,
}

impl FileState {
    const fn new(on_disk: SegmentFileName) -> Self {
        Self { on_disk, start: 0, len: None, content: None }
    }
}

impl Directory {
    /// Lists a partition directory. Deletes leftover temporary files unless `is_plan` is set.
    pub(super) fn open(dir: &Arc<PartitionDir>, is_plan: bool) -> Result<Self, FileError> {
        let mut this = Self {
            dir: Arc::clone(dir),
            path: dir.path(),
            is_plan,
            files: BTreeMap::new(),
            bases: None,
            snapshots: Snapshots::default(),
            quarantined: BTreeMap::new(),
            marked: BTreeSet::new(),
            has_durable_offset: false,
            has_resume_point: false,
            prefix: None,
            defers_writes: false,
            deferred: BTreeSet::new(),
            deferred_aborts: BTreeMap::new(),
            foreign: Vec::new(),
            steps: Vec::new(),
        };
        let path = this.path.clone();
        let failed = |e| FileError::io(&path, FileAction::List, e);
        let mut deferred = Deferred::default();
        for entry in fs::read_dir(&path).map_err(failed)? {
            this.list(&entry.map_err(failed)?, &mut deferred)?;
        }
        for log in deferred.non_files {
            this.ignore_non_file(log)?;
        }
        for path in deferred.temporary.iter().filter(|_| !is_plan) {
            let failed = |e| FileError::io(path, FileAction::Remove, e);
            this.io().remove(path).map_err(failed)?;
        }
        Ok(this)
    }

    /// Ignores a non-file that is named like a log file. Fails if it has indexes, because then a
    /// segment's records are missing.
    fn ignore_non_file(&mut self, log: SegmentFileName) -> Result<(), FileError> {
        if !FileKind::SEGMENT.iter().any(|kind| self.has(log.offset, *kind)) {
            self.foreign.push(log.to_string());
            return Ok(());
        }
        let path = self.dir.file_path(log);
        let error = if path.is_dir() {
            ErrorKind::IsADirectory.into()
        } else {
            io::Error::new(ErrorKind::InvalidInput, "not a regular file")
        };
        Err(FileError::io(&path, FileAction::Open, error))
    }

    fn list(&mut self, entry: &fs::DirEntry, deferred: &mut Deferred) -> Result<(), FileError> {
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        let failed = |action| {
            let path = &path;
            move |e| FileError::io(path, action, e)
        };
        let kind = entry.file_type().map_err(failed(FileAction::Read))?;
        if let Some(name) = QuarantineName::parse(&name) {
            let len = entry.metadata().map_err(failed(FileAction::Read))?.len();
            self.quarantined.insert(name, kind.is_file().then_some(len));
            return Ok(());
        }
        if let Some(base) = parse_marker(&name).filter(|_| kind.is_file()) {
            self.marked.insert(base);
            return Ok(());
        }
        self.has_durable_offset |= kind.is_file() && name == crate::DurableOffset::FILE_NAME;
        self.has_resume_point |= kind.is_file() && name == crate::ResumePoint::FILE_NAME;
        let parsed = SegmentFileName::parse(&name);
        // A dangling symlink is deleted if the loader notices and repairs the file's absence.
        if kind.is_symlink()
            && parsed
                .is_some_and(|it| !matches!(it.kind, FileKind::Log | FileKind::TransactionIndex))
            && matches!(path.try_exists(), Ok(false))
        {
            deferred.temporary.push(path);
            return Ok(());
        }
        let is_file = match parsed {
            // Fail on a dangling symlink. Treating the log as absent would delete its indexes and
            // snapshots as orphans.
            Some(_) if kind.is_symlink() => {
                fs::metadata(&path).map_err(failed(FileAction::Open))?.is_file()
            }
            _ => kind.is_file() || (kind.is_symlink() && path.is_file()),
        };
        if !is_file
            && path.is_dir()
            && parsed.is_some_and(|it| it.kind != FileKind::Log && it.suffix == Suffix::None)
        {
            // Fail before any change, also when planning.
            return Err(failed(FileAction::Open)(ErrorKind::IsADirectory.into()));
        }
        match parsed {
            // An unreadable file fails later, when it is opened.
            Some(file)
                if is_file || (file.kind != FileKind::Log && file.suffix == Suffix::None) =>
            {
                self.insert(file, FileState::new(file));
            }
            Some(log) if log.suffix == Suffix::None => deferred.non_files.push(log),
            None if is_file && is_temporary(&name) => deferred.temporary.push(path),
            None if is_known(&name) => {}
            _ => self.foreign.push(name),
        }
        Ok(())
    }

    pub(super) const fn dir(&self) -> &Arc<PartitionDir> {
        &self.dir
    }

    pub(super) const fn path(&self) -> &PathBuf {
        &self.path
    }

    /// Returns whether changes are only recorded.
    pub(super) const fn is_plan(&self) -> bool {
        self.is_plan
    }

    /// Takes the unrecognized file names.
    pub(super) fn take_foreign(&mut self) -> Vec<String> {
        std::mem::take(&mut self.foreign)
    }

    /// Returns the recorded changes.
    pub(super) fn into_steps(self) -> Vec<PlannedStep> {
        self.steps
    }

    /// Returns the name and size of every file.
    pub(super) fn listing(&mut self) -> Result<Listing, FileError> {
        let files = self.names().into_iter().map(|name| Ok((name, self.len(name)?)));
        Ok((files.collect::<Result<_, _>>()?, self.quarantined.clone()))
    }

    /// Returns the combined size of the files.
    pub(super) fn total_len(
        &mut self,
        mut names: impl Iterator<Item = SegmentFileName>,
    ) -> Result<u64, FileError> {
        names.try_fold(0, |sum, name| Ok(self.len(name)?.saturating_add(sum)))
    }

    /// Returns all names, ordered by offset, kind and suffix.
    pub(super) fn names(&self) -> Vec<SegmentFileName> {
        self.files.keys().copied().collect()
    }

    pub(super) fn exists(&self, name: SegmentFileName) -> bool {
        self.files.contains_key(&name)
    }

    /// Returns whether the file exists without a suffix.
    pub(super) fn has(&self, offset: Offset, kind: FileKind) -> bool {
        self.exists(SegmentFileName::new(offset, kind))
    }

    /// Returns the base offsets of the live segments in ascending order.
    pub(super) fn bases(&self) -> Vec<Offset> {
        self.logs().collect()
    }

    /// Like [`Self::bases`], but cached.
    pub(super) fn shared_bases(&mut self) -> Arc<[Offset]> {
        if let Some(bases) = &self.bases {
            return Arc::clone(bases);
        }
        let bases: Arc<[Offset]> = self.logs().collect();
        self.bases = Some(Arc::clone(&bases));
        bases
    }

    /// Returns the base offset of the active segment.
    pub(super) fn last_base(&self) -> Option<Offset> {
        self.logs().next_back()
    }

    /// Returns the lowest base offset above `offset`.
    pub(super) fn next_base(&mut self, offset: Offset) -> Option<Offset> {
        let bases = self.shared_bases();
        bases.get(bases.partition_point(|base| *base <= offset)).copied()
    }

    fn logs(&self) -> impl DoubleEndedIterator<Item = Offset> {
        let is_log =
            |name: &&SegmentFileName| name.kind == FileKind::Log && name.suffix == Suffix::None;
        self.files.keys().filter(is_log).map(|name| name.offset)
    }

    /// Returns the length of a file, or 0 if it does not exist.
    pub(super) fn len(&mut self, name: SegmentFileName) -> Result<u64, FileError> {
        let dir = Arc::clone(&self.dir);
        let Some(state) = self.files.get_mut(&name) else { return Ok(0) };
        if let Some(len) = state.len {
            return Ok(len);
        }
        let path = dir.file_path(state.on_disk);
        let stat = fs::metadata(&path).map_err(|e| FileError::io(&path, FileAction::Read, e))?;
        state.len = Some(stat.len());
        Ok(stat.len())
    }

    /// Opens a log file to scan it.
    pub(super) fn open_log(&mut self, name: SegmentFileName) -> Result<LogFile, FileError> {
        let found = self.len(name)?;
        let state = self.files.get(&name);
        let (on_disk, start) = state.map_or((name, 0), |state| (state.on_disk, state.start));
        let path = self.dir.file_path(on_disk);
        let max = MAX_LOG_BYTES.into();
        let too_large =
            Damage::at_byte(Position::new(MAX_LOG_BYTES), DamageKind::TooLarge { found, max });
        let len = u32::try_from(found).ok().filter(|len| *len <= MAX_LOG_BYTES);
        let len = len.ok_or_else(|| FileError::corrupt(&path, too_large))?;
        LogFile::open(self.io(), &path, start, len)
    }

    /// Reads the first `len` bytes of a file, which a live log may have extended. A missing file is
    /// empty.
    pub(super) fn read(&self, name: SegmentFileName, len: u64) -> Result<Vec<u8>, FileError> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        match self.files.get(&name) {
            Some(FileState { content: Some(content), .. }) => Ok(content.to_vec()),
            Some(state) => read_start(self.io(), &self.dir.file_path(state.on_disk), len),
            None => Ok(Vec::new()),
        }
    }

    /// Reads a producer snapshot. A missing file is empty.
    pub(super) fn read_snapshot(&self, name: SegmentFileName) -> Result<Vec<u8>, FileError> {
        match self.files.get(&name) {
            Some(FileState { content: Some(content), .. }) => Ok(content.to_vec()),
            Some(state) => read_snapshot_bytes(self.io(), &self.dir.file_path(state.on_disk)),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the length of a file and up to `count` bytes from its end.
    pub(super) fn read_end(
        &self,
        name: SegmentFileName,
        count: u64,
    ) -> Result<(u64, Vec<u8>), FileError> {
        let Some(state) = self.files.get(&name) else { return Ok((0, Vec::new())) };
        if let Some(content) = &state.content {
            let len = u64::try_from(content.len()).unwrap_or(u64::MAX);
            let start = usize::try_from(len.saturating_sub(count)).unwrap_or(usize::MAX);
            return Ok((len, content.get(start..).unwrap_or_default().to_vec()));
        }
        let path = self.dir.file_path(state.on_disk);
        let fail = |action| {
            let path = &path;
            move |e| FileError::io(path, action, e)
        };
        let file = self.io().open(&path, false).map_err(fail(FileAction::Open))?;
        let len = file.metadata().map_err(fail(FileAction::Read))?.len();
        let start = len.saturating_sub(count);
        Ok((len, read_range(self.io(), &file, &path, start, count.min(len))?))
    }

    /// Records a change, and applies it unless planning.
    pub(super) fn change(&mut self, change: Change, reason: Reason) -> Result<(), FileError> {
        let step = Step::new(change, reason);
        self.apply(PlannedStep { step, content: Arc::default(), sync: false })
    }

    /// Like [`Self::change`], but also syncs a truncated file.
    pub(super) fn change_synced(
        &mut self,
        change: Change,
        reason: Reason,
    ) -> Result<(), FileError> {
        let step = Step::new(change, reason);
        self.apply(PlannedStep { step, content: Arc::default(), sync: true })
    }

    /// Replaces a file's content. Set `sync` if a later load would not check the file again.
    pub(super) fn write(
        &mut self,
        file: SegmentFileName,
        content: Vec<u8>,
        reason: Reason,
        sync: bool,
    ) -> Result<(), FileError> {
        let bytes = u64::try_from(content.len()).unwrap_or(u64::MAX);
        self.change_with(Change::Write { file, bytes }, content, reason, sync)
    }

    /// Like [`Self::change`], for a change that writes `content`.
    pub(super) fn change_with(
        &mut self,
        change: Change,
        content: Vec<u8>,
        reason: Reason,
        sync: bool,
    ) -> Result<(), FileError> {
        let step = Step::new(change, reason);
        self.apply(PlannedStep { step, content: content.into(), sync })
    }

    /// Records a split into `parts`, each a base offset, position and length.
    ///
    /// The new indexes are left out of the view, so that a load and its plan both rebuild them.
    pub(super) fn split(&mut self, base: Offset, parts: &[(Offset, u32, u32)], reason: Reason) {
        let into = parts.iter().map(|(base, ..)| *base).collect();
        let step = Step::new(Change::Split { base, into }, reason);
        self.steps.push(PlannedStep { step, content: Arc::default(), sync: false });
        let log = SegmentFileName::new(base, FileKind::Log);
        let source = self.files.get(&log).map_or((log, 0), |state| (state.on_disk, state.start));
        for base in parts.iter().map(|part| part.0).chain([base]) {
            for kind in FileKind::SEGMENT {
                self.take(SegmentFileName::new(base, kind));
            }
        }
        for (base, start, len) in parts.iter().copied() {
            let name = |kind| SegmentFileName::new(base, kind);
            let mut state = FileState::new(name(FileKind::Log));
            if self.is_plan {
                state.on_disk = source.0;
                state.start = source.1.saturating_add(start);
                state.len = Some(len.into());
            }
            self.insert(name(FileKind::Log), state);
        }
    }

    fn apply(&mut self, mut planned: PlannedStep) -> Result<(), FileError> {
        tracing::debug!(dir = %self.path.display(), step = %planned.step, "load");
        if !self.is_plan {
            planned.apply(&self.dir)?;
        }
        self.follow(&mut planned);
        self.steps.push(planned);
        Ok(())
    }

    /// Updates the view with a change.
    fn follow(&mut self, planned: &mut PlannedStep) {
        match &planned.step.change {
            Change::Remove(file) | Change::Quarantine { file, is_copy: false, .. } => {
                self.take(*file);
            }
            Change::Restore(file) => self.rename(*file, file.with_suffix(Suffix::None)),
            Change::MarkDeleted(file) => self.rename(*file, file.with_suffix(Suffix::Deleted)),
            Change::Cut { file, to_bytes, .. } => {
                if let Some(state) = self.files.get_mut(file) {
                    state.len = Some(*to_bytes);
                }
            }
            Change::WriteTail { file, position, bytes } => {
                self.files.entry(*file).and_modify(|it| it.len = position.checked_add(*bytes));
            }
            Change::Write { file, bytes } => {
                let mut state = FileState::new(*file);
                state.len = Some(*bytes);
                if self.is_plan {
                    state.content = Some(Arc::clone(&planned.content));
                } else {
                    planned.content = Arc::default();
                }
                self.insert(*file, state);
            }
            _ => {}
        }
    }

    fn rename(&mut self, from: SegmentFileName, to: SegmentFileName) {
        if let Some(mut state) = self.take(from) {
            if !self.is_plan {
                state.on_disk = to;
            }
            self.insert(to, state);
        }
    }

    fn insert(&mut self, name: SegmentFileName, state: FileState) {
        self.forget_bases(name);
        self.files.insert(name, state);
        if is_snapshot(&name) {
            self.snapshots.in_view.insert(name.offset);
        }
    }

    fn take(&mut self, name: SegmentFileName) -> Option<FileState> {
        self.forget_bases(name);
        if is_snapshot(&name) {
            self.snapshots.in_view.remove(&name.offset);
        }
        self.files.remove(&name)
    }

    /// Clears the cached base offsets if `name` is a log file.
    fn forget_bases(&mut self, name: SegmentFileName) {
        if name.kind == FileKind::Log {
            self.bases = None;
        }
    }

    fn io(&self) -> &Io {
        self.dir.io()
    }
}

/// The maximum log file size. Index positions are signed 32-bit integers.
const MAX_LOG_BYTES: u32 = i32::MAX.unsigned_abs();
