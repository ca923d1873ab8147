//! `dump --follow`: polls partitions for appended records.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use alluvium_log_manager::repair::{RecordFilter, SearchEvent};
use alluvium_log_manager::{Isolation, ReadError, ReadOptions, RecordReader};
use alluvium_record_format::{Codec, Offset};

use super::search::{Flow, Printer};
use crate::error::CliError;

/// The pause after a round without new batches.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The batches read from one partition per round, so that a busy one cannot starve the others.
const BATCHES_PER_ROUND: usize = 1024;

/// The read position in a followed partition.
pub(super) struct Tail {
    path: PathBuf,
    reader: RecordReader,
    filter: RecordFilter,
    is_idle: bool,
}

impl Tail {
    pub(super) fn open(
        path: &Path,
        start: Offset,
        filter: RecordFilter,
        is_committed: bool,
    ) -> Result<Self, CliError> {
        let options = ReadOptions::new()
            .offsets(start..filter.offsets.end)
            .isolation(if is_committed { Isolation::TxnCommitted } else { Isolation::LogEnd })
            .control_records(filter.control_records)
            .skip_deletes(true)
            .uncached(true);
        let reader = RecordReader::open(path, options)?;
        Ok(Self { path: path.to_path_buf(), reader, filter, is_idle: false })
    }

    fn poll(&mut self, printer: &mut Printer<'_>) -> Result<Flow, ReadError> {
        self.is_idle = false;
        for _ in 0..BATCHES_PER_ROUND {
            let batch = match self.reader.next_batch() {
                Ok(Some(batch)) => batch,
                Ok(None) | Err(ReadError::Unstable { .. }) => {
                    self.is_idle = true;
                    break;
                }
                Err(ReadError::OutOfRange { offset, start, .. }) if offset < start => {
                    self.reader.seek(start);
                    let event = SearchEvent::Deleted(offset..start);
                    return Ok(printer.event(&self.path, &self.path, event));
                }
                Err(error) => return Err(error),
            };
            let file = batch.path().to_path_buf();
            let stop = batch.visit(|record| {
                if !self.filter.matches(&record) {
                    return Flow::Continue(());
                }
                printer.event(&self.path, &file, SearchEvent::Record(record, Codec::None))
            })?;
            if let Some(result) = stop {
                return Ok(Flow::Break(result));
            }
        }
        Ok(Flow::Continue(()))
    }
}

/// Prints new records until the limit or the end of every offset range is reached.
pub(super) fn run(mut tails: Vec<Tail>, printer: &mut Printer<'_>) -> Result<(), CliError> {
    while !tails.is_empty() {
        printer.console.flush()?;
        if tails.iter().all(|tail| tail.is_idle) {
            thread::sleep(POLL_INTERVAL);
        }
        for tail in &mut tails {
            match tail.poll(printer) {
                Ok(Flow::Continue(())) => {}
                Ok(Flow::Break(result)) => return result,
                Err(ReadError::Corrupt { path, source, .. }) => {
                    return printer.console.corruption(&path, source);
                }
                Err(ReadError::Missing(missing)) => {
                    printer.console.damage(&tail.path, None, &missing)?;
                    tail.reader.seek(missing.offsets.end);
                }
                Err(error) => {
                    printer.console.note(&tail.path, None, "cannot follow any further")?;
                    return Err(error.into());
                }
            }
        }
        tails.retain(|tail| !tail.reader.is_finished());
    }
    Ok(())
}
