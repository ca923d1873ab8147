//! The file that lets a store skip the logs whose files have not changed.
//!
//! It is a hint. A log without a matching line is loaded when the store opens.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use alluvium_log_manager::lifecycle::DeferredLog;
use alluvium_record_format::{Offset, crc32c, crc32c_append};
use alluvium_recovery::{OffsetCheckpoint, TopicPartition, checked_lines, replace_file};
use alluvium_segment::{FileKind, Io, SegmentFileName, Suffix, files};
use parking_lot::Mutex;

/// Lines after this position are ignored. That leaves room for a million logs.
const MAX_FILE_BYTES: u64 = 512 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// See [`stamp`].
    pub(crate) files: u64,
    /// The CRC of the log's entries in the state log.
    pub(crate) state: u32,
    pub(crate) due_ms: i64,
    pub(crate) end: Offset,
    pub(crate) log: DeferredLog,
}

#[derive(Debug)]
pub(crate) struct IdleList {
    path: PathBuf,
    lines: Mutex<Lines>,
}

#[derive(Debug, Default)]
struct Lines {
    entries: BTreeMap<String, Entry>,
    /// The lines in the file, including the superseded ones.
    count: usize,
}

impl IdleList {
    /// Reads the list of the store in `dir`, as far as it is intact.
    pub(crate) fn read(dir: &Path) -> Self {
        let (path, mut bytes, mut lines) =
            (dir.join(files::IDLE_LOGS), Vec::new(), Lines::default());
        if path.is_file() {
            drop(File::open(&path).and_then(|it| it.take(MAX_FILE_BYTES).read_to_end(&mut bytes)));
        }
        lines
            .entries
            .extend(checked_lines::parse(&bytes).inspect(|_| lines.count += 1).filter_map(parse));
        Self { path, lines: lines.into() }
    }

    /// Returns what is known about the log in `dir`, if none of its files has changed.
    pub(crate) fn unchanged(&self, name: &str, dir: &Path) -> Option<DeferredLog> {
        self.get(name).filter(|it| stamp(dir, it.log) == Some(it.files)).map(|it| it.log)
    }

    /// Returns the end offsets of the listed logs that had records.
    pub(crate) fn end_offsets(&self) -> OffsetCheckpoint {
        let lines = self.lines.lock();
        let filled = lines.entries.iter().filter(|it| it.1.log.size_bytes > 0);
        filled.map(|(name, entry)| (TopicPartition::new(name, 0), entry.end)).collect()
    }

    pub(crate) fn get(&self, name: &str) -> Option<Entry> {
        self.lines.lock().entries.get(name).copied()
    }

    /// Drops the entry of a deleted log. Its line cannot match the files of another.
    pub(crate) fn forget(&self, name: &str) {
        self.lines.lock().entries.remove(name);
    }

    /// Keeps only the entries of the deferred logs. After a crash, also makes their load recover
    /// them: a power failure can undo an append and leave its blocks past the end of the file.
    pub(crate) fn restrict(&self, is_deferred: impl Fn(&str) -> bool, was_clean: bool) {
        let (lines, mut is_changed) = (&mut *self.lines.lock(), false);
        lines.entries.retain(|name, _| is_deferred(name));
        for entry in lines.entries.values_mut().filter(|_| !was_clean) {
            is_changed |= !std::mem::replace(&mut entry.log.needs_recovery, true);
        }
        if is_changed {
            self.rewrite(lines);
        }
    }

    /// Appends the entries that say something new, without a sync.
    pub(crate) fn add(&self, mut entries: Vec<(String, Entry)>) {
        let lines = &mut *self.lines.lock();
        entries.retain_mut(|(name, new)| {
            let old = lines.entries.get(name).copied();
            // A log that was only read is still as its last close left it.
            new.log = old
                .filter(|it| it.files == new.files && !new.log.is_closed)
                .map_or(new.log, |it| it.log);
            lines.entries.insert(name.clone(), *new) != Some(*new)
        });
        if entries.is_empty() {
            return;
        }
        lines.count += entries.len();
        if lines.count > 2 * lines.entries.len() + 1000 {
            return self.rewrite(lines);
        }
        let new = entries.iter().map(|(name, entry)| format((name, entry)));
        if let Err(error) = checked_lines::append(&Io::new(), &self.path, new, false) {
            tracing::debug!(%error, "cannot extend the list of idle logs");
        }
    }

    fn rewrite(&self, lines: &mut Lines) {
        lines.count = lines.entries.len();
        let text = checked_lines::encode(lines.entries.iter().map(format));
        if let Err(error) = replace_file(&Io::new(), &self.path, text.as_bytes()) {
            tracing::debug!(%error, "cannot replace the list of idle logs");
        }
    }
}

fn format((name, Entry { files, state, due_ms, end, log }): (&String, &Entry)) -> String {
    let DeferredLog { is_closed, needs_recovery, segment_count, size_bytes, .. } = log;
    format!(
        "{name} {files} {state} {due_ms} {end} {is_closed} {needs_recovery} {segment_count} \
         {size_bytes}"
    )
}

fn parse(
    [name, files, state, due_ms, end, closed, recovery, segments, bytes]: [&str; 9],
) -> Option<(String, Entry)> {
    let mut log = DeferredLog::default();
    (log.is_closed, log.needs_recovery) = (closed.parse().ok()?, recovery.parse().ok()?);
    (log.segment_count, log.size_bytes) = (segments.parse().ok()?, bytes.parse().ok()?);
    let (files, state, due_ms) = (files.parse().ok()?, state.parse().ok()?, due_ms.parse().ok()?);
    let end = Offset::new(end.parse().ok()?);
    Some((name.into(), Entry { files, state, due_ms, end, log }))
}

/// Returns a digest of the name, inode, size and change time of each file in a log's directory.
/// Returns `None` unless it has the config and the segments of `log`, and nothing left to delete.
pub(crate) fn stamp(dir: &Path, log: DeferredLog) -> Option<u64> {
    let (mut sum, mut found, mut has_config) = (0_u64, (0, 0), false);
    for entry in fs::read_dir(dir).ok()? {
        let entry = entry.ok()?;
        let (name, file) = (entry.file_name(), entry.metadata().ok()?);
        has_config |= name == files::STORED_CONFIG;
        match name.to_str().and_then(SegmentFileName::parse) {
            Some(name) if name.suffix != Suffix::None => return None,
            Some(name) if name.kind == FileKind::Log => found = (found.0 + 1, found.1 + file.len()),
            _ => {}
        }
        let fields = [
            file.ino(),
            file.len(),
            file.ctime().cast_unsigned(),
            file.ctime_nsec().cast_unsigned(),
        ];
        sum += u64::from(crc32c_append(
            crc32c(name.as_encoded_bytes()),
            fields.map(u64::to_be_bytes).as_flattened(),
        ));
    }
    (has_config && found == (log.segment_count, log.size_bytes)).then_some(sum)
}
