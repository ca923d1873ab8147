//! Reports the records that a search of a partition directory cannot see.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::Incoming;
use alluvium_record_format::{Offset, Timestamp};
use alluvium_tiered::archive::ArchivedLog;

use crate::console::Console;
use crate::data_dir::lost_tail_offsets;
use crate::error::CliError;
use crate::settings::NodeArgs;

/// Returns the lost records of a partition.
pub(crate) fn losses(
    partition: &Partition,
    node: &NodeArgs,
) -> Result<Vec<MissingOffsets>, CliError> {
    // Reading the node is slow, and only `--config` can turn a valid gap into a loss.
    let mut lost = if node.server()?.is_some() || !partition.missing_offsets(None)?.is_empty() {
        let config = node.node_of(partition)?.config(&partition.location);
        partition.missing_offsets(Some(&config))?
    } else {
        Vec::new()
    };
    // A replica reuses these offsets, so the library leaves them out. A running broker's log has
    // no lost tail, and reading its end could race with a roll.
    if !partition.is_live
        && let Some(tail) = lost_tail_offsets(partition, partition.end_offset()?)
        && lost.iter().all(|it| it.offsets.end < tail.end)
    {
        let name = partition.location.name().map(ToString::to_string).unwrap_or_default();
        lost.push(MissingOffsets::new(&name, tail));
    }
    Ok(lost)
}

/// Reports a loss that the output may lack. That is corruption, unless a crash explains it.
pub(crate) fn report_loss(
    partition: &Partition,
    loss: &MissingOffsets,
    console: &mut Console,
) -> Result<(), CliError> {
    if loss.was_flushed {
        console.mark_corrupt();
    }
    console.note(&partition.path, None, format_args!("the output is incomplete: {loss}"))
}

/// The records of a partition that are only in tiered storage.
pub(crate) struct RemoteRecords {
    offsets: Range<Offset>,
    /// The largest timestamp of the first local batch, or of a backup's first part.
    local_time: Option<Timestamp>,
    /// Whether only the log start checkpoint suggests that the topic is tiered.
    is_guess: bool,
    /// How a search reaches the records.
    remedy: &'static str,
}

impl RemoteRecords {
    /// Returns the remote records of a partition whose files start at `local_start`.
    pub(crate) fn of(
        partition: &Partition,
        local_start: Offset,
        node: &NodeArgs,
    ) -> Result<Option<Self>, CliError> {
        let Some(offsets) = partition.offsets_elsewhere(local_start) else { return Ok(None) };
        let config = node.node_of(partition)?.config(&partition.location);
        if !config.is_tiered() {
            return Ok(None);
        }
        let evidence = config.tiering();
        let is_guess = evidence.stated_by.is_none() && !evidence.has_catalog;
        // Without the time, every search could match. The read of that batch reports the fault.
        let local_time = partition.time_at(local_start).ok().flatten();
        Ok(Some(Self { offsets, local_time, is_guess, remedy: "the bucket's URL to `dump`" }))
    }

    /// Returns the records that a backup of a tiered partition lacks. `source` describes it.
    pub(crate) fn of_backup(log: &ArchivedLog, source: &Incoming) -> Option<Self> {
        let offsets = source.checkpoint.filter(|_| source.is_tiered)?..log.offsets().start;
        let local_time = log.extents().first().map(|it| it.segment.max_timestamp);
        Some(Self { offsets, local_time, is_guess: false, remedy: "--tiered URL" })
    }

    /// Sets exit code 2 if a search of `offsets` from the time `since` could match one of them.
    ///
    /// Like lost records, they count as no newer than the batch that follows them.
    pub(crate) fn check(
        &self,
        offsets: &Range<Offset>,
        since: Option<Timestamp>,
        path: &Path,
        console: &mut Console,
    ) -> Result<(), CliError> {
        let is_later = self.local_time.zip(since).is_some_and(|(local, since)| local < since);
        if is_later || offsets.end <= self.offsets.start || self.offsets.end <= offsets.start {
            return Ok(());
        }
        let reason =
            format!("{self}, and were not searched; pass {}, or --local-only", self.remedy);
        console.failure(&CliError::Unsupported { path: path.into(), reason })
    }

    /// Returns the log start offset.
    pub(crate) const fn start(&self) -> Offset {
        self.offsets.start
    }
}

impl fmt::Display for RemoteRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.offsets;
        let place = if self.is_guess { "may be" } else { "are only" };
        write!(f, "offsets {start}..{end} {place} in tiered storage")
    }
}
