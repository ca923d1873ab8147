//! Binds an offline run to what the log's directory records.

use std::sync::Arc;

use alluvium_log_manager::node::{Node, PartitionPath};
use alluvium_record_format::Offset;
use alluvium_recovery::FileError;
use alluvium_recovery::evidence::{Recorded, StateFile, StoredOffsets};
use alluvium_segment::{PartitionDir, Segment, files};

use crate::{CleanError, CleanOptions};

/// Returns the caller's options, with the recorded values in place of the defaults.
pub(crate) fn resolve(
    segments: &[Arc<Segment>],
    given: &CleanOptions,
) -> Result<CleanOptions, CleanError> {
    let mut options = given.clone();
    let Some(dir) = offline_dir(segments, given) else { return Ok(options) };
    let path = dir.path();
    if !given.dry_run && files::JOURNAL.iter().any(|it| path.with_file_name(it).exists()) {
        return Err(CleanError::refused(dir, "its journal is not replayed; call `load` first"));
    }
    if given.has_topic() && given.high_watermark.is_some() {
        return Ok(options);
    }
    let recorded = Recorded::read(dir.io(), &path).map_err(file_error)?;
    options.high_watermark = given.high_watermark.or_else(|| recorded.high_watermark());
    if given.has_topic() || !recorded.has_host {
        return Ok(options);
    }
    let unknown = |reason: &dyn std::fmt::Display| {
        let reason = format!("its config is unknown ({reason}); set `CleanOptions::topic`");
        CleanError::refused(dir, reason)
    };
    let partition = PartitionPath::listed(recorded.path);
    let node = Node::options().open_dirs(&[partition.log_dir().to_path_buf()]);
    let topic = node.map_err(|error| unknown(&error))?.config(&partition);
    topic.check_read(&path).map_err(file_error)?;
    match topic.unknown() {
        Some(reason) if given.compacts.is_none() && !given.dry_run => Err(unknown(reason)),
        _ => Ok(options.over(topic.config())),
    }
}

/// Marks a state file as unclean before the last segment is rewritten. The next startup would
/// otherwise attribute the change to another program, and discard the stored offsets.
pub(crate) fn prepare_rewrite(
    segments: &[Arc<Segment>],
    options: &CleanOptions,
) -> Result<(), CleanError> {
    let dir = offline_dir(segments, options).filter(|it| !(options.dry_run || it.is_read_only()));
    let Some(dir) = dir.filter(|it| it.path().join(files::LOG_STATE).exists()) else {
        return Ok(());
    };
    // The file describes the segment that was last at the shutdown, which may be an earlier one.
    let is_clean =
        StateFile::read(dir.io(), &dir.path()).map_err(file_error)?.is_some_and(|it| it.is_clean());
    if is_clean && segments.last().is_some_and(|it| it.base_offset() >= options.first_uncleanable) {
        return Ok(());
    }
    StoredOffsets::lower(dir.io(), &dir.path(), Offset::MAX).map_err(file_error)
}

/// Returns the directory of a log that is not open.
fn offline_dir<'a>(
    segments: &'a [Arc<Segment>],
    options: &CleanOptions,
) -> Option<&'a Arc<PartitionDir>> {
    segments.first().map(|it| it.dir()).filter(|it| !(options.is_for_open_log || it.has_owner()))
}

pub(crate) fn file_error(source: FileError) -> CleanError {
    CleanError::Log { source: source.into() }
}
