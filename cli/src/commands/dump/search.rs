//! Prints the selected records of segments and partitions, as a table or as JSON Lines.

use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

use alluvium_log_manager::read::RecordRef;
use alluvium_log_manager::repair::{
    LogFile, Partition, RecordFilter, Search, SearchEvent, default_jobs,
};
use alluvium_metadata::InternalLog;
use alluvium_record_format::{Codec, Offset};
use alluvium_segment::Io;
use anstyle::Style;

use super::follow::{self, Tail};
use super::incomplete::{self, Lacking};
use super::{DumpArgs, internal, jsonl, table};
use crate::console::Console;
use crate::data_dir::{log_start_of, must_be_partition};
use crate::error::CliError;
use crate::inputs;
use crate::live::recheck;
use crate::marks::{Mark, Marks};
use crate::values::Point;

/// Breaks at the record limit or with an output error.
pub(super) type Flow = ControlFlow<Result<(), CliError>>;

/// Prints the selected records of each path.
pub(super) fn run(
    paths: &[PathBuf],
    args: &DumpArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let (mut logs, topics) = (Vec::new(), &args.filter.topic);
    for path in paths {
        // Without a filter, a log directory is more likely a mistake.
        let is_allowed = path.is_file() || args.filter.given().is_some();
        let checked = if is_allowed { Ok(()) } else { must_be_partition(path) };
        match checked.and_then(|()| inputs::logs(path, topics)) {
            Ok(found) => logs.extend(found),
            Err(error) => console.failure(&error)?,
        }
    }
    if logs.is_empty() && !topics.is_empty() {
        let reason = format!("no partition of topic {}", topics.join(" or "));
        return Err(CliError::Unsupported { path: paths[0].clone(), reason });
    }
    let is_labelled = logs.iter().any(|log| !paths.contains(log))
        || (logs.len() > 1 && args.filter.given().is_some());
    let mut printer = Printer::new(args, is_labelled, console);
    let mut tails = Vec::new();
    for path in &logs {
        match printer.with_trailer(|it| it.log(path)) {
            Ok(tail) => tails.extend(tail),
            Err(error @ CliError::Output { .. }) => return Err(error),
            Err(error) => printer.console.failure(&error)?,
        }
        if printer.remaining == 0 {
            return Ok(());
        }
    }
    follow::run(tails, &mut printer)
}

pub(super) enum Source {
    Segment(LogFile),
    Partition(Box<Partition>),
}

impl Source {
    pub(super) fn search<B>(
        &self,
        search: Search,
        listener: &mut dyn FnMut(&Path, SearchEvent<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, CliError> {
        Ok(match self {
            Self::Segment(file) => search.segment(file, listener)?,
            Self::Partition(partition) => search.partition(partition, listener)?,
        })
    }

    /// Returns the first offset in the filter's range whose timestamp reaches its upper bound.
    pub(super) fn first_too_late(&self, filter: &RecordFilter) -> Result<Option<Offset>, CliError> {
        let mut late = RecordFilter::default();
        (late.offsets, late.since) = (filter.offsets.clone(), filter.until);
        self.search(Search::new(late), &mut |_, event| match event {
            SearchEvent::Record(record, _) => ControlFlow::Break(record.offset),
            _ => ControlFlow::Continue(()),
        })
    }
}

/// The output state across all logs.
pub(super) struct Printer<'a> {
    args: &'a DumpArgs,
    pub(super) console: &'a mut Console,
    /// The number of records that `--limit` still allows.
    pub(super) remaining: u64,
    /// Whether JSON lines name their partition.
    pub(super) is_labelled: bool,
    /// The segment of the last record.
    file: PathBuf,
    /// The internal topic of that segment.
    internal: Option<InternalLog>,
    /// Whether the current export is complete so far. `None` before its first line.
    pub(super) is_complete: Option<bool>,
    pub(super) marks: Marks,
}

impl<'a> Printer<'a> {
    pub(super) fn new(args: &'a DumpArgs, is_labelled: bool, console: &'a mut Console) -> Self {
        let remaining = args.filter.limit.unwrap_or(u64::MAX);
        Self {
            args,
            console,
            remaining,
            is_labelled,
            file: PathBuf::new(),
            internal: None,
            is_complete: None,
            marks: Marks::default(),
        }
    }

    /// Prints one log, and then whether any problem has made its export incomplete.
    pub(super) fn with_trailer<T>(
        &mut self,
        print: impl FnOnce(&mut Self) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let earlier = self.console.take_exit_code();
        let result = print(self);
        let has_problem = result.is_err() || self.console.has_problems();
        if self.is_complete.take().is_some_and(|it| !it || has_problem) {
            jsonl::mark_incomplete(&self.args.jsonl, self.console);
        }
        self.console.raise_exit_code(earlier);
        result
    }

    /// Prints the first line of an export.
    fn header(
        &mut self,
        path: &Path,
        offsets: &Range<Offset>,
        lacking: &Lacking,
    ) -> Result<(), CliError> {
        let args = self.args;
        let remote =
            if args.jsonl.lossless { lacking.remote_tier(path, self.console)? } else { None };
        // The command reports the records in a store's journal when it ends.
        let is_replayed =
            !path.is_dir() || alluvium_recovery::journal::check_replayed(&Io::new(), path).is_ok();
        self.is_complete = Some(is_replayed && !lacking.has_gap);
        jsonl::header(path, offsets, remote, self.is_labelled, &args.jsonl, self.console)
    }

    /// Prints the records up to the current end of a log. With `--follow`, returns its tail.
    fn log(&mut self, path: &Path) -> Result<Option<Tail>, CliError> {
        let args = self.args;
        let mut opened = None;
        recheck(path, self.console, |console| {
            Self::open(path, args, console).map(|it| opened = Some(it))
        })?;
        let Some((source, offsets)) = opened else { return Ok(None) };
        let mut filter = args.filter.resolve(&offsets);
        filter.control_records = args.format.is_none() || args.exports_batches();
        let mut rest = filter.clone();
        rest.offsets.start = rest.offsets.start.max(offsets.end);
        filter.offsets = filter.offsets.start.min(offsets.end)..filter.offsets.end.min(offsets.end);
        if args.filter.assume_ordered && filter.until.is_some() {
            filter.offsets.end = source.first_too_late(&filter)?.unwrap_or(filter.offsets.end);
        }
        self.note_if_outside(path, &offsets)?;
        let mut lacking = Lacking::default();
        if path.is_dir() {
            // Lost records can be outside the offsets that the files still have.
            let wanted = args.filter.resolve(&(Offset::default()..offsets.end)).offsets;
            lacking = incomplete::report(path, &wanted, args, self.console)?;
        }
        if args.format.is_some() {
            self.header(path, &filter.offsets, &lacking)?;
        }
        let search = Search::new(filter).jobs(args.filter.jobs.unwrap_or_else(default_jobs));
        if self.remaining > 0 {
            source.search(search, &mut |file, event| self.event(path, file, event))?.transpose()?;
        }
        let follows = args.filter.follow && !rest.offsets.is_empty();
        follows.then(|| Tail::open(path, offsets.end, rest, args.jsonl.is_committed())).transpose()
    }

    /// Points out a `--from-offset` that is not in `offsets`.
    pub(super) fn note_if_outside(
        &mut self,
        path: &Path,
        offsets: &Range<Offset>,
    ) -> Result<(), CliError> {
        if let Some(Point::At(from)) = self.args.filter.from_offset
            && !(offsets.start..=offsets.end).contains(&Offset::new(from))
        {
            let Range { start, end } = offsets;
            let text = format_args!("offset {from} is outside the log ({start}..{end})");
            self.console.note(path, None, text)?;
        }
        Ok(())
    }

    /// Opens a log and returns the offsets that a consumer can read.
    fn open(
        path: &Path,
        args: &DumpArgs,
        console: &mut Console,
    ) -> Result<(Source, Range<Offset>), CliError> {
        let is_committed = args.jsonl.is_committed();
        if path.is_file() {
            if is_committed || args.filter.follow {
                let option = if is_committed { "--isolation read_committed" } else { "--follow" };
                let requirement = "requires a partition directory, not a segment";
                return Err(CliError::Misplaced { option, requirement });
            }
            let file = LogFile::open(path)?;
            let offsets = file.start_offset()?..file.end_offset()?;
            return Ok((Source::Segment(file), offsets));
        }
        let partition = Partition::read(path)?;
        let start = log_start_of(&partition, console)?;
        let end = if is_committed {
            let ends = partition.log_end(start)?;
            note_open_transaction(path, ends.last_stable..ends.end, args, console)?;
            ends.last_stable
        } else {
            partition.end_offset()?.max(start)
        };
        Ok((Source::Partition(Box::new(partition)), start..end))
    }

    /// Prints an event in segment `file` of `log`.
    pub(super) fn event(&mut self, log: &Path, file: &Path, event: SearchEvent<'_>) -> Flow {
        let console = &mut *self.console;
        let printed = match event {
            SearchEvent::Record(record, codec) => self.record(log, file, record, codec),
            SearchEvent::Skipped(step) => console.scan_step(file, step).map(drop),
            SearchEvent::Corrupt(corruption) => console.corruption(file, corruption),
            SearchEvent::PastSegment(head, next) => {
                let offset = head.base_offset;
                let what = format_args!("offset {offset}, but the next segment begins at {next}");
                console.damage(file, u64::from(head.position.get()), what)
            }
            SearchEvent::OutOfOrder(head, next) => {
                let what = format_args!("offset {}, but {next} follows it", head.base_offset);
                console.damage(file, u64::from(head.position.get()), what)
            }
            SearchEvent::Deleted(Range { start, end }) => {
                self.is_complete = self.is_complete.and(Some(false));
                let what = format_args!("offsets {start}..{end} were deleted before being read");
                console.note(log, None, what)
            }
            _ => Ok(()),
        };
        if printed.is_ok() && self.remaining > 0 {
            Flow::Continue(())
        } else {
            Flow::Break(printed)
        }
    }

    fn record(
        &mut self,
        log: &Path,
        file: &Path,
        record: RecordRef<'_>,
        codec: Codec,
    ) -> Result<(), CliError> {
        let (args, console) = (self.args, &mut *self.console);
        let mark = args.jsonl.needs_marks().then(|| self.marks.of(file, record.batch)).flatten();
        if mark == Some(Mark::Aborted) && args.jsonl.is_committed() {
            return Ok(());
        }
        if self.file.as_os_str() != file.as_os_str() {
            (self.file, self.internal) = (file.to_path_buf(), internal::of_file(file));
            if args.format.is_none() {
                let bold = console.style(Style::new().bold());
                console.print(format_args!("{bold}{}{bold:#}\n", console.shown(file)));
            }
        }
        args.secrets().with_masked(record, |record, is_masked| {
            if args.format.is_none() {
                return table::record(record, mark, &args.table, self.internal, console);
            }
            jsonl::record(&record, &args.jsonl, self.internal, console);
            if args.exports_batches() {
                jsonl::batch(record.batch, codec, console);
            }
            for field in mark.map(Mark::field).into_iter().chain(is_masked.then_some("masked")) {
                console.print(format_args!(",\"{field}\":true"));
            }
            jsonl::end_line(self.is_labelled.then_some(log), console);
        });
        self.remaining -= 1;
        console.spill_mid_line()
    }
}

/// Points out the `hidden` offsets after the last stable one, unless the output ends earlier
/// anyway.
pub(super) fn note_open_transaction(
    path: &Path,
    hidden: Range<Offset>,
    args: &DumpArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let wanted = args.filter.resolve(&(Offset::default()..hidden.end)).offsets;
    if hidden.is_empty() || args.filter.follow || wanted.end <= hidden.start {
        return Ok(());
    }
    let Range { start, end } = hidden;
    let text = format_args!(
        "read_committed stops at offset {start}, where a transaction is open; offsets \
         {start}..{end} are left out"
    );
    console.note(path, None, text)
}
