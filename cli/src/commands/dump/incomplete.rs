//! Reports the selected records that a partition directory lacks.

use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::repair::Partition;
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, EpochEntry, read_epochs};
use alluvium_segment::Io;

use super::DumpArgs;
use crate::console::Console;
use crate::data_dir::log_start_of;
use crate::error::CliError;
use crate::live::recheck;
use crate::omissions::{RemoteRecords, losses, report_loss};

/// The records that a partition directory lacks.
#[derive(Debug, Default)]
pub(super) struct Lacking {
    /// Whether any selected record is lost.
    pub(super) has_gap: bool,
    /// The log start offset, if it is in tiered storage.
    remote_start: Option<Offset>,
}

impl Lacking {
    /// Returns the log start offset and the leader epochs of a partition that has records in
    /// tiered storage. An import needs them to keep those records.
    pub(super) fn remote_tier(
        &self,
        dir: &Path,
        console: &mut Console,
    ) -> Result<Option<(Offset, Vec<EpochEntry>)>, CliError> {
        let Some(start) = self.remote_start else { return Ok(None) };
        match read_epochs(&Io::new(), dir) {
            Ok(epochs) => Ok(Some((start, epochs))),
            Err(error) => console.file_error(error).map(|()| None),
        }
    }
}

/// Reports the lost and remote records among `wanted`.
pub(super) fn report(
    path: &Path,
    wanted: &Range<Offset>,
    args: &DumpArgs,
    console: &mut Console,
) -> Result<Lacking, CliError> {
    let mut has_gap = false;
    let mut listed = None;
    recheck(path, console, |console| {
        let partition = Partition::read(path)?;
        if args.jsonl.lossless && args.filter.narrowing().is_none() {
            report_start(&partition, console)?;
        }
        let mut lost = losses(&partition, &args.node)?;
        lost.retain(|it| it.offsets.start < wanted.end && wanted.start < it.offsets.end);
        has_gap = !lost.is_empty();
        lost.iter().try_for_each(|it| report_loss(&partition, it, console))?;
        listed = Some(partition);
        Ok(())
    })?;
    // Remote records are no passing state of a running broker, so they need no second attempt.
    let remote_start = match listed.filter(|_| !args.local_only || args.jsonl.lossless) {
        Some(partition) => report_remote(&partition, args, console)?,
        None => None,
    };
    Ok(Lacking { has_gap, remote_start })
}

/// Reports the weaker evidence of lost first segments, which an import would make final.
fn report_start(partition: &Partition, console: &mut Console) -> Result<(), CliError> {
    let path = &partition.path;
    // A crash during retention leaves the same files, so `missing_offsets` does not count this.
    let first = read_epochs(&Io::new(), path).ok().and_then(|it| Some(it.first()?.start_offset));
    let is_stated = matches!(partition.checkpoint(CheckpointKind::LogStart), Ok(Some(_)));
    let start = log_start_of(partition, console)?;
    if let Some(first) = first.filter(|it| *it < start && !is_stated) {
        let text =
            format_args!("offsets {first}..{start} are missing, and no file states their deletion");
        console.note(path, None, text)?;
    }
    Ok(())
}

/// Fails the command if the filter could match a record in tiered storage. Returns the offset of
/// the first such record, whether or not it is selected.
fn report_remote(
    partition: &Partition,
    args: &DumpArgs,
    console: &mut Console,
) -> Result<Option<Offset>, CliError> {
    let local_start = log_start_of(partition, console)?;
    let Some(remote) = RemoteRecords::of(partition, local_start, &args.node)? else {
        return Ok(None);
    };
    if !args.local_only {
        // Every record that `latest` selects is local.
        let filter = args.filter.resolve(&(remote.start()..local_start));
        remote.check(&filter.offsets, filter.since, &partition.path, console)?;
    }
    Ok(Some(remote.start()))
}
