//! Calls the [`JournalMember`] of a log whose host has a commit journal.

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Weak};

use alluvium_node::{LogConfig, StoredConfig};
use alluvium_record_format::{Offset, Position};
use alluvium_recovery::journal::Entry;
use alluvium_recovery::{FileAction, FileError};
use parking_lot::Mutex;

use super::journal_hook::{CommitJournal, JournalMember};
use super::shared_sync::{SharedSync, WeakLog};
use crate::hosting::Hosting;
use crate::log::{Effect, Effects, LogError, Shared};

/// A log's link to its journal.
#[derive(Debug)]
pub(crate) struct Member {
    pub(super) hook: Box<dyn JournalMember>,
    journal: Arc<dyn CommitJournal>,
    takes_appends: bool,
    /// Whether the log is on the journal's file system, and not behind a symlink to another.
    pub(super) is_local: bool,
    /// The config of a new log whose directory and config file are not yet synced.
    created_with: Mutex<Option<LogConfig>>,
}

/// Guard that keeps a log's new entries out of the journal.
pub(crate) struct Suspension<'a>(Option<&'a Member>);

impl Suspension<'_> {
    /// Keeps them out for good.
    pub(crate) fn forever(mut self) {
        self.0 = None;
    }
}

impl Drop for Suspension<'_> {
    fn drop(&mut self) {
        if let Some(member) = self.0 {
            member.hook.resume();
        }
    }
}

impl Member {
    pub(super) fn new(journal: Arc<dyn CommitJournal>, dir: &Path, log: Weak<Shared>) -> Self {
        let (takes_appends, is_local) = (journal.takes_appends(), journal.disk().contains(dir));
        let hook = Arc::clone(&journal).join(WeakLog(log));
        Self { hook, journal, takes_appends, is_local, created_with: Mutex::default() }
    }

    pub(super) fn disk(&self) -> &SharedSync {
        self.journal.disk()
    }

    /// Returns whether a commit can fall back on `syncfs`, and so needs no reserved descriptor.
    pub(super) fn has_syncfs(&self) -> bool {
        self.is_local && self.disk().has_syncfs()
    }

    pub(super) fn is_unsynced_new(&self) -> bool {
        self.created_with.lock().is_some()
    }

    pub(super) fn creation_synced(&self) {
        *self.created_with.lock() = None;
    }
}

impl Shared {
    /// Returns the log's membership, if its appends are journaled.
    pub(crate) fn journaled(&self) -> Option<&Member> {
        self.flusher.journal.as_ref().filter(|member| member.takes_appends)
    }

    pub(crate) fn has_journal(&self) -> bool {
        self.flusher.journal.is_some()
    }

    /// Tells the journal that the writer lock is released.
    pub(crate) fn notify_journal(&self) {
        if let Some(member) = &self.flusher.journal {
            member.hook.unlocked();
        }
    }

    /// Makes room in the journal for an append. Returns whether its commit may sync the segment.
    pub(crate) fn make_commit_room(&self, bytes: usize) -> bool {
        let Some(member) = self.journaled() else { return self.flusher.commits_appends() };
        !member.hook.make_room(self.name(), bytes, self.pending()) || !member.has_syncfs()
    }

    fn pending(&self) -> Range<Offset> {
        self.flusher.commits.durable()..self.log_end()
    }

    /// Counts batches that were just written, and offers them to the journal. The caller holds the
    /// writer lock, and has not yet moved the log end offset to `end`.
    pub(crate) fn note_append(
        &self,
        (base, position): (Offset, Position),
        (bytes, end): (&[u8], Offset),
        effects: &mut Effects,
    ) {
        self.flusher.backlog.add(bytes.len());
        let Some(member) = self.journaled() else { return };
        let entry = Entry::batches(self.name(), base, position, bytes);
        if member.hook.batches_written(&entry, self.pending(), end) {
            effects.push(Effect::NotifyJournal);
        }
    }

    /// Makes everything below `offset` durable if the journal can, and returns whether it did.
    pub(super) fn commit_by_journal(&self, offset: Offset) -> Result<bool, LogError> {
        let Some(member) = self.journaled() else { return Ok(false) };
        let lower_count = self.flusher.commits.lower_count();
        let reached = member.hook.commit(offset).inspect_err(|_| self.notifier.notify())?;
        if let Some(end) = reached {
            // An append in progress has its entry before it moves the log end offset.
            self.flusher.commits.raise_unless_lowered(lower_count, end.min(self.log_end()));
        }
        Ok(reached.is_some())
    }

    /// Releases the entries that refer to the segments up to this base offset, which are about to
    /// be changed or deleted. The caller holds neither the flush lock nor the writer lock.
    pub(crate) fn release_journal(&self, last_base: Offset) -> Result<(), LogError> {
        self.flusher.journal.as_ref().map_or(Ok(()), |member| member.hook.release(last_base))
    }

    /// Releases all of the log's entries, and accepts no new one until the guard is dropped.
    pub(crate) fn leave_journal(&self) -> Result<Suspension<'_>, LogError> {
        let suspension = Suspension(self.flusher.journal.as_ref());
        if let Some(member) = suspension.0 {
            member.hook.suspend();
        }
        self.release_journal(Offset::MAX).map(|()| suspension)
    }
}

impl Hosting<'_> {
    /// Makes a new log and its config durable through the journal, and writes the config file.
    /// Returns `false` if the caller must sync the log directory and store the config.
    ///
    /// # Errors
    ///
    /// Returns `File` if the config file exists or cannot be written, or `Offline`.
    pub fn journal_creation(self) -> Result<bool, LogError> {
        let (shared, config) = (&self.log.shared, self.log.config());
        let Some(member) = &shared.flusher.journal else { return Ok(false) };
        let text = StoredConfig::text(&config);
        let entry = Entry::new_log(shared.name(), text.as_bytes());
        if !member.hook.make_room_for_log(&entry) {
            return Ok(false);
        }
        // Keeps a checkpoint from releasing the entry before the file exists.
        let flushing = shared.flusher.lock();
        let path = shared.dir.path().join(StoredConfig::FILE_NAME);
        let created = member.hook.log_created(&entry).and_then(|is_durable| {
            if is_durable {
                let (io, named) = (shared.dir.io(), || path.clone());
                let written = io.create_new(&path);
                written
                    .and_then(|file| io.write_all(&file, &named, text.as_bytes(), 0))
                    .map_err(|error| FileError::io(&path, FileAction::Write, error))?;
                shared.dir.names_changed();
                *member.created_with.lock() = Some(config);
            }
            Ok(is_durable)
        });
        drop(flushing);
        member.hook.unlocked();
        // Otherwise a replay would create the log after all.
        created.inspect_err(|_| drop(shared.release_journal(Offset::MAX)))
    }

    /// Prepares to store `config`. Returns `false` if the journal already has it.
    ///
    /// # Errors
    ///
    /// Fails like a [`flush`](crate::Log::flush).
    pub fn prepare_config_change(self, config: &LogConfig) -> Result<bool, LogError> {
        let Some(member) = &self.log.shared.flusher.journal else { return Ok(true) };
        let is_equal = |it: &LogConfig| it.overrides() == config.overrides();
        let is_same = member.created_with.lock().as_ref().map(is_equal);
        if is_same == Some(false) {
            // A replay would recreate a lost directory with the first config.
            self.log.shared.sync_creation()?;
        }
        Ok(is_same != Some(true))
    }
}
