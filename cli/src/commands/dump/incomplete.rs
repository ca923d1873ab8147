//! Reports the selected records that a partition directory lacks.

use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::repair::Partition;
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, read_epochs};
use alluvium_segment::Io;

use super::DumpArgs;
use crate::console::Console;
use crate::data_dir::log_start_of;
use crate::error::CliError;
use crate::live::recheck;
use crate::omissions::{RemoteRecords, losses, report_loss};

/// Reports the lost and remote records among `wanted`. Returns whether any are lost.
pub(super) fn report(
    path: &Path,
    wanted: &Range<Offset>,
    args: &DumpArgs,
    console: &mut Console,
) -> Result<bool, CliError> {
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
    if let Some(partition) = listed.filter(|_| !args.local_only) {
        report_remote(&partition, args, console)?;
    }
    Ok(has_gap)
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

/// Fails the command if the filter could match a record in tiered storage.
fn report_remote(
    partition: &Partition,
    args: &DumpArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let local_start = log_start_of(partition, console)?;
    let Some(remote) = RemoteRecords::of(partition, local_start, &args.node)? else {
        return Ok(());
    };
    // Every record that `latest` selects is local.
    let filter = args.filter.resolve(&(remote.start()..local_start));
    remote.check(&filter.offsets, filter.since, &partition.path, console)
}
