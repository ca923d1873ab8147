//! Dumps `.timeindex` files and compares each entry with its batch.

use std::ops::ControlFlow;

use alluvium_log_manager::read::RecordDecoder;
use alluvium_log_manager::repair::LogFile;
use alluvium_record_format::{CorruptClass, Corruption, Offset, Prefix, Timestamp};
use alluvium_segment::{BatchWalker, EntryHead, WalkStep};
use alluvium_sparse_index::{OffsetIndex, TimeEntry, TimeIndex};

use super::index::IndexDump;
use crate::error::CliError;

impl IndexDump<'_, '_> {
    /// Dumps a time index.
    pub(super) fn time_index(&mut self) -> Result<(), CliError> {
        let Some(base) = self.base_offset()? else { return Ok(()) };
        let bytes = self.file.read_index()?;
        let index = TimeIndex::new(base, &bytes);
        let log = self.open_sibling("log")?;
        let offsets = self.open_sibling("index")?.map(|file| file.read_index()).transpose()?;
        if self.options.index_sanity_check {
            return self.sanity(index.sanity_check());
        }
        let offsets = OffsetIndex::new(base, offsets.as_deref().unwrap_or_default());
        let real = index.without_padding().len();
        // Kafka's tool shows the first slot even when it is padding.
        let shown = index.padding_start().unwrap_or(index.len());
        let mut checker = log.as_ref().map(|log| Checker::new(log, offsets));
        for (slot, entry) in index.iter().enumerate().take(shown) {
            if let Some(checker) = checker.as_mut().filter(|_| slot < real) {
                let at = (slot * TimeIndex::ENTRY_LEN) as u64;
                self.check_time_entry(entry, at, checker)?;
            }
            if !self.options.verify_index_only {
                let TimeEntry { timestamp, offset, .. } = entry;
                self.console.print(format_args!("timestamp: {timestamp} offset: {offset}\n"));
            }
            self.console.spill()?;
        }
        if let (Some(log), Some(checker)) = (&log, checker)
            && let Some(damage) = checker.damage()?
        {
            self.console.corruption(log.path(), damage)?;
        }
        self.report_padding(index.len() - real, real * TimeIndex::ENTRY_LEN)?;
        self.report_trailing_bytes(index.spare_bytes())
    }

    fn check_time_entry(
        &mut self,
        entry: TimeEntry,
        at: u64,
        checker: &mut Checker<'_>,
    ) -> Result<(), CliError> {
        let path = self.file.path();
        let (timestamp, offset) = (entry.timestamp.get(), entry.offset.get());
        let previous = checker.previous.replace(timestamp).unwrap_or(-1);
        let Some(head) = checker.find(entry.offset)? else {
            self.report.not_found(path, offset, -1);
            return Ok(());
        };
        if head.last_offset != entry.offset {
            self.report.not_found(path, offset, head.last_offset.get());
            return Ok(());
        }
        match checker.max_timestamp(&head)? {
            Some(found) if found == timestamp => {}
            Some(found) => self.report.time_mismatch(path, timestamp, found),
            None => {
                let batch = head.position;
                let what = format_args!("the batch at byte {batch} of the log cannot be read");
                self.console.damage(path, at, what)?;
            }
        }
        if previous >= timestamp {
            self.report.out_of_order(path, timestamp, previous);
        }
        Ok(())
    }
}

/// Finds the batch for each time index entry.
struct Checker<'i> {
    offsets: OffsetIndex<'i>,
    walker: BatchWalker,
    /// The previous target. All batches before the walker end below it.
    target: Offset,
    /// The timestamp of the previous entry.
    previous: Option<i64>,
    decoder: RecordDecoder,
    /// The corruption that stopped the walk.
    damage: Option<Corruption>,
}

impl<'i> Checker<'i> {
    fn new(log: &LogFile, offsets: OffsetIndex<'i>) -> Self {
        Self {
            offsets,
            walker: log.walker(u64::MAX),
            target: Offset::new(0),
            previous: None,
            decoder: RecordDecoder::default(),
            damage: None,
        }
    }

    /// Returns the first batch whose last offset is at least `target`.
    fn find(&mut self, target: Offset) -> Result<Option<EntryHead>, CliError> {
        let mut at = self.offsets.lookup(target).position;
        if target >= self.target {
            at = at.max(self.walker.position());
        }
        self.target = target;
        // Kafka ignores a tail of up to 17 bytes.
        while self.walker.bytes(at, Prefix::LEN + 1)?.len() > Prefix::LEN {
            self.walker.seek(at);
            match self.walker.step()? {
                WalkStep::Entry(head) if head.last_offset >= target => {
                    self.walker.seek(at);
                    return Ok(Some(head));
                }
                WalkStep::Entry(head) => at = head.end(),
                WalkStep::Corrupt(corruption) if corruption.class() != CorruptClass::Incomplete => {
                    self.damage = Some(corruption);
                    break;
                }
                _ => break,
            }
        }
        Ok(None)
    }

    /// Returns any corruption after the first entry's batch. Kafka's tool reads to the end of the
    /// segment for each entry and fails there.
    fn damage(mut self) -> Result<Option<Corruption>, CliError> {
        if self.damage.is_none() && self.previous.is_some() {
            self.find(Offset::MAX)?;
        }
        Ok(self.damage)
    }

    /// Returns the largest record timestamp, -1 for an empty batch, or `None` if unreadable.
    fn max_timestamp(&mut self, head: &EntryHead) -> Result<Option<i64>, CliError> {
        let Ok(entry) = self.walker.entry(head)? else { return Ok(None) };
        let mut max = -1;
        let visited = self.decoder.visit(&entry, |record| {
            max = max.max(record.timestamp.map_or(-1, Timestamp::get));
            ControlFlow::<()>::Continue(())
        });
        Ok(visited.ok().map(|_| max))
    }
}
