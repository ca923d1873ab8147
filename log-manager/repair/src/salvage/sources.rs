//! Chooses the files to salvage from: segments, and the data that recovery quarantined.

use std::path::PathBuf;

use alluvium_record_format::Offset;
use alluvium_recovery::{QuarantinedFile, list_quarantine};

use crate::{FileInfo, Partition, RepairError};

/// Returns the files to read, in offset order, each with the base offset of its segment.
///
/// Quarantined data is included only if it continues the log. Once a broker has appended after
/// the truncation, the same offsets hold different records and the two must not be mixed.
pub(super) fn list(
    partition: &Partition,
    is_quarantine_only: bool,
    skipped: &mut Vec<PathBuf>,
) -> Result<Vec<(Offset, FileInfo)>, RepairError> {
    let files = list_quarantine(&partition.path)?;
    let source = |file: &QuarantinedFile| {
        let path = partition.path.join(file.name.to_string());
        (file.name.base_offset, FileInfo { path, bytes: file.bytes })
    };
    if is_quarantine_only {
        if files.is_empty() {
            return Err(RepairError::NoQuarantine(partition.path.clone()));
        }
        return Ok(files.iter().map(source).collect());
    }
    partition.check_swaps()?;
    let mut sources: Vec<_> =
        partition.logs().map(|(segment, log)| (segment.base, log.clone())).collect();
    let end = sources.last().map(|(base, log)| (*base, log.bytes));
    let start =
        |file: &QuarantinedFile| Some((file.name.base_offset, u64::from(file.name.position)));
    let log_end = partition.log_end(Offset::new(0))?.end;
    let continues = files.iter().any(|file| start(file) == end)
        || files.iter().all(|file| file.name.base_offset >= log_end);
    for file in &files {
        if continues && start(file) >= end {
            sources.push(source(file));
        } else {
            skipped.push(source(file).1.path);
        }
    }
    Ok(sources)
}
