//! Prints the partitions in a bucket by passing their batches through a temporary file.

use alluvium_log_manager::LogConfig;
use alluvium_log_manager::repair::{LogFile, RecordFilter, Search, default_jobs};
use alluvium_record_format::Offset;
use alluvium_recovery::EpochEntry;
use alluvium_tiered::archive::{ArchivedLog, Extent};

use super::search::{Printer, Source, note_open_transaction};
use super::{DumpArgs, Format, jsonl, kafka, table};
use crate::bucket::{Incarnations, open_log, report_damage, report_problems};
use crate::console::Console;
use crate::error::CliError;
use crate::marks::Marks;
use crate::omissions::RemoteRecords;
use crate::spool::Spool;

pub(super) fn run(url: &str, args: &DumpArgs, console: &mut Console) -> Result<(), CliError> {
    if args.filter.follow {
        let requirement = "requires a partition directory, not a bucket";
        return Err(CliError::Misplaced { option: "--follow", requirement });
    }
    let (view, ids) = args.bucket.select(url, &args.filter.topic, Incarnations::Newest, console)?;
    let is_search = args.format == Some(Format::Jsonl) || args.filter.narrowing().is_some();
    let mut printer = Printer::new(args, ids.len() > 1, console);
    for id in &ids {
        let printed = open_log(&view, id, printer.console).and_then(|log| {
            if is_search {
                printer.with_trailer(|it| search(log, args, it))
            } else {
                segments(log, args, printer.console)
            }
        });
        report_damage(printed, printer.console)?;
        if printer.remaining == 0 {
            break;
        }
    }
    Ok(())
}

/// Fails the command if the filter could match a record that a backup has left to tiered storage.
/// Returns the log start offset and the leader epochs of such a backup.
fn report_remote(
    log: &ArchivedLog,
    args: &DumpArgs,
    console: &mut Console,
) -> Result<Option<(Offset, Vec<EpochEntry>)>, CliError> {
    let source = log.incoming(&LogConfig::default());
    let Some(remote) = RemoteRecords::of_backup(log, &source) else { return Ok(None) };
    if !args.local_only {
        let filter = args.filter.resolve(&(remote.start()..log.offsets().end));
        remote.check(&filter.offsets, filter.since, log.url().as_ref(), console)?;
    }
    Ok(source.epochs.map(|epochs| (remote.start(), epochs)))
}

/// Prints whole segments as a table or in Kafka's format.
fn segments(mut log: ArchivedLog, args: &DumpArgs, console: &mut Console) -> Result<(), CliError> {
    // Kafka's format finds its own marks.
    let mut table_marks =
        args.format.is_none().then(|| Marks::of_bucket(&log, console)).transpose()?;
    report_remote(&log, args, console)?;
    report_problems(&mut log, console)?;
    for extent in log.extents() {
        let spool = Spool::download(&log, extent, console, &mut drop);
        let Some(spool) = report_damage(spool, console)? else { continue };
        let paths = std::slice::from_ref(&spool.file);
        match &mut table_marks {
            None => kafka::run(paths, &args.kafka, args.secrets, console)?,
            Some(marks) => table::run(paths, args, marks, console)?,
        }
    }
    Ok(())
}

/// Prints the selected records. Skips the segments outside the offset range or before `--since`.
fn search(
    mut log: ArchivedLog,
    args: &DumpArgs,
    printer: &mut Printer<'_>,
) -> Result<(), CliError> {
    let (mut offsets, is_committed) = (log.offsets(), args.jsonl.is_committed());
    if is_committed {
        let stable = log.open_transactions()?.into_values().fold(offsets.end, Ord::min);
        let hidden = stable.max(offsets.start)..offsets.end;
        offsets.end = hidden.start;
        note_open_transaction(log.url().as_ref(), hidden, args, printer.console)?;
    }
    let remote = report_remote(&log, args, printer.console)?;
    printer.note_if_outside(log.url().as_ref(), &offsets)?;
    let mut filter = args.filter.resolve(&offsets);
    filter.control_records = args.format.is_none() || args.exports_batches();
    // An abort marker can be in any later segment.
    let start = args.filter.from_offset.map_or(Offset::default(), |_| filter.offsets.start);
    log.narrow(start..Offset::MAX);
    printer.marks = Marks::of_bucket(&log, printer.console)?;
    if !is_committed {
        log.narrow(start..filter.offsets.end);
    }
    let has_problems = report_problems(&mut log, printer.console)? > 0;
    // The records around a known loss are still printed, with their marks.
    if is_committed && (has_problems || matches!(printer.marks, Marks::CorruptIndex)) {
        let text =
            "skipped: without all segments and indexes, aborted records cannot be identified";
        return printer.console.note(log.url().as_ref(), None, text);
    }
    for loss in log.losses() {
        printer.console.damage(log.url().as_ref(), None, loss)?;
    }
    filter.offsets = filter.offsets.start.min(offsets.end)..filter.offsets.end.min(offsets.end);
    if args.format.is_some() {
        let spool = Spool::new(&log, None, printer.console)?;
        printer.is_complete = Some(true);
        jsonl::header(
            &spool.dir,
            &filter.offsets,
            remote,
            printer.is_labelled,
            &args.jsonl,
            printer.console,
        )?;
    }
    for extent in log.extents() {
        if printer.remaining == 0 || extent.offsets.start >= filter.offsets.end {
            break;
        }
        if filter.since <= Some(extent.segment.max_timestamp) {
            let searched = search_extent(&log, extent.clone(), &mut filter, args, printer);
            report_damage(searched, printer.console)?;
        }
    }
    Ok(())
}

fn search_extent(
    log: &ArchivedLog,
    mut extent: Extent,
    filter: &mut RecordFilter,
    args: &DumpArgs,
    printer: &mut Printer<'_>,
) -> Result<(), CliError> {
    extent.offsets.start = extent.offsets.start.max(filter.offsets.start);
    let spool = Spool::new(log, Some(&extent), printer.console)?;
    for bytes in log.read(&extent) {
        crate::spool::write(&spool.file, &bytes?)?;
        let file = LogFile::open(&spool.file)?;
        let (end, source) = (file.end_offset()?, Source::Segment(file));
        if args.filter.assume_ordered && filter.until.is_some() {
            filter.offsets.end = source.first_too_late(filter)?.unwrap_or(filter.offsets.end);
        }
        let search = Search::new(filter.clone());
        let search = search.jobs(args.filter.jobs.unwrap_or_else(default_jobs));
        source.search(search, &mut |file, it| printer.event(&spool.dir, file, it))?.transpose()?;
        if printer.remaining == 0 || end >= filter.offsets.end {
            break;
        }
    }
    Ok(())
}
