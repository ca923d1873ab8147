//! One log's use of the journal.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Weak};

use alluvium_node::{LogConfig, StoredConfig};
use alluvium_record_format::{Offset, Position};
use alluvium_recovery::journal::Entry;
use alluvium_recovery::{FileAction, FileError};
use parking_lot::Mutex;

use super::{Journal, MAX_APPEND_BYTES, MAX_UNCOMMITTED_BYTES, Ticket};
use crate::log::{Effect, Effects, Log, LogError, Shared};

/// What the journal holds of one log.
#[derive(Debug)]
pub(in crate::log) struct Member {
    pub(in crate::log) journal: Arc<Journal>,
    /// Whether the log is on the journal's file system, and not behind a symlink to another.
    pub(super) is_local: bool,
    /// Whether a commit can fall back on `syncfs`, and so needs no reserved descriptor.
    pub(in crate::log) has_syncfs: bool,
    log: Weak<Shared>,
    coverage: Mutex<Coverage>,
}

#[derive(Debug, Default)]
struct Coverage {
    /// The offset below which every batch is durable or has an entry.
    end: Offset,
    /// The sequence number after the last entry.
    end_sequence: u64,
    uncommitted_bytes: usize,
    /// The last two laps with an entry, newest first, and the first segment that each refers to.
    laps: [(u64, Offset); 2],
    /// The number of operations that keep new entries out.
    suspensions: u32,
    /// The config of a new log whose directory and config file are not yet synced.
    created_with: Option<LogConfig>,
}

impl Coverage {
    fn note(&mut self, ticket: Ticket, base: Offset) {
        self.end_sequence = ticket.end;
        if self.laps[0].0 != ticket.lap {
            self.laps = [(ticket.lap, base), self.laps[0]];
        }
    }

    /// Returns the journaled bytes that neither a commit nor a flush has covered.
    fn pending_bytes(&self, durable: Offset) -> usize {
        if durable >= self.end { 0 } else { self.uncommitted_bytes }
    }

    /// Returns whether an append of this size at `log_end` may be journaled.
    fn accepts(&self, log_end: Offset, durable: Offset, bytes: usize) -> bool {
        self.suspensions == 0
            && log_end <= self.end.max(durable)
            && bytes <= MAX_APPEND_BYTES
            && self.pending_bytes(durable) + bytes <= MAX_UNCOMMITTED_BYTES
    }
}

/// Guard that keeps a log's new entries out of the journal.
pub(in crate::log) struct Suspension<'a>(Option<&'a Member>);

impl Suspension<'_> {
    /// Keeps them out for good.
    pub(in crate::log) fn forever(mut self) {
        self.0 = None;
    }
}

impl Drop for Suspension<'_> {
    fn drop(&mut self) {
        if let Some(member) = self.0 {
            member.coverage.lock().suspensions -= 1;
        }
    }
}

impl Member {
    pub(in crate::log) fn new(journal: Arc<Journal>, dir: &Path, log: Weak<Shared>) -> Self {
        let devices = [journal.dir.metadata(), dir.metadata()].map(|it| Some(it.ok()?.dev()));
        let is_local = devices[0].is_some() && devices[0] == devices[1];
        let has_syncfs = is_local && alluvium_platform::file::can_sync_file_system(&journal.dir);
        Self { journal, is_local, has_syncfs, log, coverage: Mutex::default() }
    }

    /// Records a truncation at `offset`.
    pub(in crate::log) fn lower(&self, offset: Offset) {
        let mut coverage = self.coverage.lock();
        coverage.end = coverage.end.min(offset);
    }

    pub(in crate::log) fn is_unsynced_new(&self) -> bool {
        self.coverage.lock().created_with.is_some()
    }

    pub(in crate::log) fn creation_synced(&self) {
        self.coverage.lock().created_with = None;
    }

    fn append(&self, coverage: &mut Coverage, entry: &Entry<'_>) -> Option<Ticket> {
        let ticket = self.journal.append(entry, &self.log, coverage.laps[0].0)?;
        coverage.note(ticket, entry.place.map_or(Offset::new(0), |(base, _)| base));
        Some(ticket)
    }
}

impl Shared {
    /// Returns the log's membership, if its appends are journaled.
    pub(in crate::log) fn journaled(&self) -> Option<&Member> {
        self.journal.as_ref().filter(|member| member.journal.has_appends)
    }

    /// Makes room for an append, and returns whether it is likely to be journaled.
    pub(in crate::log) fn make_journal_room(&self, member: &Member, bytes: usize) -> bool {
        let is_accepted =
            member.coverage.lock().accepts(self.log_end(), self.commits.durable(), bytes);
        let size = Entry::new_log(self.name(), &[]).size_bytes() + bytes;
        is_accepted && member.journal.make_room(size)
    }

    /// Copies batches that were just written, unless their commit is to sync the segment. The
    /// caller holds the writer lock, and has not yet moved the log end offset to `end`.
    pub(in crate::log) fn journal_append(
        &self,
        (base, position): (Offset, Position),
        (bytes, end): (&[u8], Offset),
        effects: &mut Effects,
    ) {
        let Some(member) = self.journaled() else { return };
        let (coverage, durable) = (&mut *member.coverage.lock(), self.commits.durable());
        if coverage.accepts(self.log_end(), durable, bytes.len())
            && let Some(ticket) =
                member.append(coverage, &Entry::batches(self.name(), base, position, bytes))
        {
            let earlier = coverage.pending_bytes(durable);
            (coverage.end, coverage.uncommitted_bytes) = (end, earlier + bytes.len());
            if ticket.has_sealed {
                effects.push(Effect::CheckpointJournal);
            }
        }
    }

    /// Makes everything below `offset` durable if the journal can, and returns whether it did.
    pub(in crate::log) fn commit_by_journal(&self, offset: Offset) -> Result<bool, LogError> {
        let Some(member) = self.journaled() else { return Ok(false) };
        let lower_count = self.commits.lower_count();
        let mut coverage = member.coverage.lock();
        let (end, end_sequence) = (coverage.end, coverage.end_sequence);
        if end < offset {
            return Ok(false);
        }
        coverage.uncommitted_bytes = 0;
        drop(coverage);
        let is_durable =
            member.journal.commit(end_sequence).inspect_err(|_| self.notifier.notify())?;
        if is_durable {
            // An append in progress has its entry before it moves the log end offset.
            self.commits.raise_unless_lowered(lower_count, end.min(self.log_end()));
        }
        Ok(is_durable)
    }

    /// Releases the entries that refer to the segments up to this base offset, which are about to
    /// be changed or deleted. The caller holds neither the flush lock nor the writer lock.
    pub(in crate::log) fn release_journal(&self, last_base: Offset) -> Result<(), LogError> {
        let Some(member) = &self.journal else { return Ok(()) };
        let laps = member.coverage.lock().laps;
        let newest = laps.iter().find(|(_, first_base)| *first_base <= last_base);
        newest.map_or(Ok(()), |(lap, _)| member.journal.release_through(*lap))
    }

    /// Releases all of the log's entries, and accepts no new one until the guard is dropped.
    pub(in crate::log) fn leave_journal(&self) -> Result<Suspension<'_>, LogError> {
        let suspension = Suspension(self.journal.as_ref());
        if let Some(member) = suspension.0 {
            member.coverage.lock().suspensions += 1;
        }
        self.release_journal(Offset::MAX).map(|()| suspension)
    }
}

impl Log {
    /// Makes a new log and its config durable through the journal, and writes the config file.
    /// Returns `false` if the caller must sync the log directory and store the config.
    pub(crate) fn journal_creation(&self) -> Result<bool, LogError> {
        let (shared, config) = (&self.shared, self.config());
        let Some(member) = &shared.journal else { return Ok(false) };
        let text = StoredConfig::text(&config);
        let entry = Entry::new_log(shared.name(), text.as_bytes());
        if !member.journal.make_room(entry.size_bytes()) {
            return Ok(false);
        }
        // Keeps a checkpoint from releasing the entry before the file exists.
        let flushing = shared.flushing.lock();
        let Some(ticket) = member.append(&mut member.coverage.lock(), &entry) else {
            return Ok(false);
        };
        let path = shared.dir.path().join(StoredConfig::FILE_NAME);
        let created = member.journal.commit(ticket.end).and_then(|is_durable| {
            if is_durable {
                let (io, named) = (shared.dir.io(), || path.clone());
                let written = io.create_new(&path);
                written
                    .and_then(|file| io.write_all(&file, &named, text.as_bytes(), 0))
                    .map_err(|error| FileError::io(&path, FileAction::Write, error))?;
                shared.dir.names_changed();
                member.coverage.lock().created_with = Some(config);
            }
            Ok(is_durable)
        });
        drop(flushing);
        if ticket.has_sealed {
            member.journal.schedule_checkpoint();
        }
        // Otherwise a replay would create the log after all.
        created.inspect_err(|_| drop(shared.release_journal(Offset::MAX)))
    }

    /// Prepares to store `config`. Returns `false` if the journal already has it.
    pub(crate) fn prepare_config_change(&self, config: &LogConfig) -> Result<bool, LogError> {
        let Some(member) = &self.shared.journal else { return Ok(true) };
        let is_same = member.coverage.lock().created_with.as_ref().map(|it| it == config);
        if is_same == Some(false) {
            // A replay would recreate a lost directory with the first config.
            self.shared.sync_creation()?;
        }
        Ok(is_same != Some(true))
    }
}
