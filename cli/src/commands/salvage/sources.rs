//! Chooses the files to salvage from: segments, and the data that recovery quarantined.

use alluvium_record_format::Offset;
use alluvium_recovery::{QuarantinedFile, list_quarantine};

use crate::console::Console;
use crate::error::CliError;
use crate::partition::{FileInfo, Partition};

/// Returns the files to read, in offset order, each with the base offset of its segment.
///
/// Quarantined data is included only if it continues the log. Once a broker has appended after
/// the truncation, the same offsets hold different records and the two must not be mixed.
pub(super) fn list(
    partition: &Partition,
    is_quarantine_only: bool,
    console: &mut Console,
) -> Result<Vec<(Offset, FileInfo)>, CliError> {
    let files = list_quarantine(&partition.path).map_err(|source| CliError::File { source })?;
    let source = |file: &QuarantinedFile| {
        let path = partition.path.join(file.name.to_string());
        (file.name.base_offset, FileInfo { path, bytes: file.bytes })
    };
    if is_quarantine_only {
        if files.is_empty() {
            return Err(CliError::NoQuarantine { path: partition.path.clone() });
        }
        return Ok(files.iter().map(source).collect());
    }
    let mut sources: Vec<_> =
        partition.logs().map(|(segment, log)| (segment.base, log.clone())).collect();
    let end = sources.last().map(|(base, log)| (*base, log.bytes));
    let start =
        |file: &QuarantinedFile| Some((file.name.base_offset, u64::from(file.name.position)));
    let log_end = crate::log_end::of(partition, Offset::new(0))?.end;
    let continues = files.iter().any(|file| start(file) == end)
        || files.iter().all(|file| file.name.base_offset >= log_end);
    for file in &files {
        if continues && start(file) >= end {
            sources.push(source(file));
        } else {
            let text = "skipped: the log has moved past these offsets; extract them separately \
                        with --quarantine-only";
            console.mark_damaged();
            console.note(&source(file).1.path, None, text)?;
        }
    }
    Ok(sources)
}
