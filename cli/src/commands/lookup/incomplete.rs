//! Reports the lost or remote records that could be the answer of a lookup.

use std::path::Path;

use alluvium_log_manager::OwnedRecord;
use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::repair::Partition;
use alluvium_record_format::Offset;

use super::{LookupArgs, Target};
use crate::console::Console;
use crate::error::CliError;
use crate::omissions::{RemoteRecords, losses, report_loss};

/// The records that a partition directory lacks.
pub(super) struct Omissions {
    partition: Partition,
    lost: Vec<MissingOffsets>,
    remote: Option<RemoteRecords>,
}

impl Omissions {
    pub(super) fn of(dir: &Path, local_start: Offset, args: &LookupArgs) -> Result<Self, CliError> {
        let partition = Partition::read(dir)?;
        let lost = losses(&partition, &args.node)?;
        let remote = RemoteRecords::of(&partition, local_start, &args.node)?;
        Ok(Self { partition, lost, remote: remote.filter(|_| !args.local_only) })
    }

    /// Reports those that could precede `found`. A `target` of `None` is the earliest record.
    pub(super) fn report(
        &self,
        target: Option<Target>,
        found: Option<&OwnedRecord>,
        console: &mut Console,
    ) -> Result<(), CliError> {
        let (start, since) = match target {
            None => (Offset::default(), None),
            Some(Target::Offset(offset)) => (offset, None),
            Some(Target::Timestamp(time)) => (Offset::default(), Some(time)),
        };
        if let Some(remote) = &self.remote {
            remote.check(&(start..Offset::MAX), since, &self.partition.path, console)?;
        }
        let end = found.map_or(Offset::MAX, |it| it.offset);
        let mut passed =
            self.lost.iter().filter(|it| start < it.offsets.end && it.offsets.start < end);
        if since.is_none() {
            return passed.try_for_each(|it| report_loss(&self.partition, it, console));
        }
        // As in a log's own lookup, lost records count as no newer than the batch after them.
        let next =
            found.map_or_else(|| self.partition.end_offset(), |it| Ok(it.batch.base_offset))?;
        let adjacent = passed.find(|it| it.offsets.end >= next);
        adjacent.map_or(Ok(()), |it| report_loss(&self.partition, it, console))
    }
}
