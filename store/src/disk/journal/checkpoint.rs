//! Releases laps once their logs are synced, and creates, grows and deletes the files.

use std::io::ErrorKind;
use std::mem;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use alluvium_log_manager::LogError;
use alluvium_log_manager::hosting::{CommitJournal, backoff_ms};
use alluvium_log_manager::tasks::{Task, TaskKind};
use alluvium_platform::file::disk_space;
use alluvium_recovery::journal::MAX_FILE_BYTES;
use alluvium_recovery::{FileAction, FileError};
use alluvium_segment::files;

use super::file::JournalFile;
use super::{Journal, Slot, TARGET};
use crate::values::error::Result;

const FIRST_FILE_BYTES: usize = 256 << 10;
/// A checkpoint costs one sync per log, so a lap with more logs must be longer.
const BASE_FILE_BYTES: usize = 2 << 20;
const FILE_BYTES_PER_LOG: usize = 256 << 10;
const GROWTH_FACTOR: usize = 4;
/// A file whose laps take this long is large enough.
const LONG_LAP: Duration = Duration::from_secs(1);
/// A file takes at most this fraction of the free disk space.
const FREE_SPACE_DIVISOR: u64 = 16;
/// The pause after a failure to make room.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The longest time for which the files keep an entry. Clearing them syncs the logs that have one.
const CLEAR_INTERVAL_MS: u64 = 3_600_000;

impl Journal {
    /// Releases the sealed lap in the background. The caller holds no lock of a log.
    pub(super) fn schedule_checkpoint(&self) {
        self.schedule(0, |journal| {
            let sealed = journal.state.lock().sealed.as_ref().map_or(0, |lap| lap.number);
            journal.release_through(sealed)
        });
    }

    fn schedule_retry(&self) {
        let mut retry = self.retry.lock();
        let (failures, was_scheduled) = *retry;
        *retry = (failures.saturating_add(1), true);
        drop(retry);
        if !was_scheduled && self.disk.health().failure().is_none() {
            self.schedule(backoff_ms(failures), |journal| {
                journal.retry.lock().1 = false;
                journal.checkpoint()
            });
        }
    }

    fn schedule(&self, delay_ms: u64, work: fn(&Self) -> Result<(), LogError>) {
        let (journal, tasks) = (Weak::clone(&self.this), Arc::clone(&self.tasks));
        let work = move || {
            if let (Some(_running), Some(journal)) = (tasks.begin(), journal.upgrade()) {
                // The task board has any failure.
                drop(work(&journal));
            }
        };
        self.background.after(delay_ms, Task::new("checkpoint the commit journal", work));
    }

    /// Creates the files or waits for a checkpoint, and returns whether an entry of this size fits.
    pub(super) fn make_room(&self, bytes: usize) -> bool {
        if self.has_room(bytes) {
            return true;
        }
        let mut failed_at = self.checkpointing.lock();
        if self.has_room(bytes) {
            return true;
        }
        if self.state.lock().is_closed || failed_at.is_some_and(|it| it.elapsed() < RETRY_DELAY) {
            return false;
        }
        let state = self.state.lock();
        let sealed = state.sealed.as_ref().filter(|_| !self.is_broken.load(Ordering::Acquire));
        let needed = sealed.map_or(state.lap_count, |lap| lap.number);
        drop(state);
        let made = self.release_locked(needed).is_ok() && self.create_files();
        *failed_at = (!made).then(Instant::now);
        self.has_room(bytes)
    }

    /// Releases the laps up to this one, oldest first.
    pub(super) fn release_through(&self, lap: u64) -> Result<(), LogError> {
        if self.released.load(Ordering::Acquire) >= lap {
            return Ok(());
        }
        let _checkpointing = self.checkpointing.lock();
        self.release_locked(lap)
    }

    /// Releases every lap and zeroes the files, so that they keep no record that a log deletes.
    /// Does so once in [`CLEAR_INTERVAL_MS`].
    pub(crate) fn clear_if_due(&self, now_ms: i64) -> Result<(), LogError> {
        let cleared_ms = *self.cleared_ms.lock().get_or_insert(now_ms);
        if now_ms.abs_diff(cleared_ms) < CLEAR_INTERVAL_MS {
            return Ok(());
        }
        *self.cleared_ms.lock() = Some(now_ms);
        let _checkpointing = self.checkpointing.lock();
        // An append that finds no spare file waits for the lock.
        let (last, spare) = {
            let state = &mut *self.state.lock();
            (state.lap_count, mem::take(&mut state.spare))
        };
        let cleared = spare.iter().try_for_each(|slot| self.clear(slot));
        self.state.lock().spare.extend(spare);
        self.is_clearing.store(true, Ordering::Relaxed);
        let released = self.release_locked(last);
        self.is_clearing.store(false, Ordering::Relaxed);
        cleared.and(released)
    }

    fn clear(&self, slot: &Slot) -> Result<(), LogError> {
        match slot.file.lock().clear() {
            // A copy-on-write file system needs space to overwrite a block.
            Err(error) if self.disk.health().tolerates(&error) => Ok(()),
            cleared => cleared.map_err(|it| self.failed(it)),
        }
    }

    fn release_locked(&self, lap: u64) -> Result<(), LogError> {
        let (board, subject) = (self.disk.health().tasks(), files::JOURNAL[0]);
        while self.released.load(Ordering::Acquire) < lap {
            if let Err(error) = self.release_oldest() {
                board.failed(TaskKind::Flush, subject, &error);
                self.schedule_retry();
                return Err(error);
            }
            self.retry.lock().0 = 0;
            board.succeeded(TaskKind::Flush, subject, 0);
        }
        Ok(())
    }

    fn release_oldest(&self) -> Result<(), LogError> {
        self.disk.health().check()?;
        let mut state = self.state.lock();
        if state.sealed.is_none() {
            state.sealed = state.open.take();
        }
        let Some(lap) = &state.sealed else { return Ok(()) };
        let (number, mut slot, members) = (lap.number, lap.slot.clone(), lap.members.clone());
        let is_too_small = lap.started.elapsed() < LONG_LAP && lap.free_bytes < slot.len / 2;
        let end = state.next_sequence;
        drop(state);
        let _span =
            tracing::debug_span!(target: TARGET, "journal_checkpoint", number, logs = members.len()).entered();
        // Afterwards, no leader writes to this file.
        self.commit(end)?;
        // A log that is gone was deleted, or its creation failed.
        self.disk.sync_logs(&members)?;
        let is_reusable = self.erase(&slot).map_err(|it| self.failed(it))?;
        if is_reusable && self.is_clearing.load(Ordering::Relaxed) {
            self.clear(&slot)?;
        } else if is_reusable && is_too_small {
            self.grow(&mut slot, members.len());
        }
        let mut state = self.state.lock();
        state.sealed = None;
        state.spare.extend(is_reusable.then_some(slot));
        self.released.store(number, Ordering::Release);
        if state.open.is_none() && self.is_broken.load(Ordering::Acquire) {
            // The segments have the entries that were never written.
            self.durable.fetch_max(state.next_sequence, Ordering::AcqRel);
            self.is_broken.store(false, Ordering::Release);
        }
        Ok(())
    }

    /// Durably ends a lap, and returns whether its file still exists.
    fn erase(&self, slot: &Slot) -> Result<bool, FileError> {
        let released = slot.file.lock().release();
        match released {
            // A copy-on-write file system needs space to overwrite a block.
            Err(error) if self.disk.health().tolerates(&error) => {}
            Ok(false) => {}
            released => return released,
        }
        let path = &slot.path;
        if let Err(error) = self.disk.io().remove(path)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(FileError::io(path, FileAction::Remove, error));
        }
        // A later attempt must not take a write to the deleted file for a release.
        slot.file.lock().mark_deleted();
        self.disk.sync_dir().map(|()| false)
    }

    fn grow(&self, slot: &mut Slot, log_count: usize) {
        let limit = (BASE_FILE_BYTES + FILE_BYTES_PER_LOG * log_count.saturating_sub(1))
            .min(MAX_FILE_BYTES as usize);
        let len = (slot.len * GROWTH_FACTOR).min(limit);
        if len > slot.len && self.can_afford(len) {
            let mut file = slot.file.lock();
            if let Err(error) = file.grow(len) {
                tracing::debug!(target: TARGET, %error, "cannot grow the commit journal");
            }
            slot.len = file.size_bytes();
        }
    }

    /// Creates the files that do not exist, and returns whether both do.
    fn create_files(&self) -> bool {
        let mut missing = Vec::from(files::JOURNAL.map(|name| self.disk.health().dir().join(name)));
        missing.retain(|path| {
            let state = self.state.lock();
            let laps = [&state.sealed, &state.open].into_iter().flatten();
            laps.map(|lap| &lap.slot).chain(&state.spare).all(|slot| slot.path != *path)
        });
        if missing.is_empty() || !self.can_afford(FIRST_FILE_BYTES) {
            return missing.is_empty();
        }
        let create = |path: &PathBuf| {
            let file = JournalFile::create(self.disk.io(), path.clone(), FIRST_FILE_BYTES)?;
            Ok(Slot { len: file.size_bytes(), file: Arc::new(file.into()), path: path.clone() })
        };
        let created = missing.iter().map(create).collect::<Result<Vec<_>, _>>();
        match created.and_then(|it| self.disk.sync_dir().map(|()| it)) {
            Ok(files) => self.state.lock().spare.extend(files),
            Err(error) => {
                tracing::debug!(target: TARGET, %error, "cannot create the commit journal");
                for path in &missing {
                    drop(self.disk.io().remove(path));
                }
                return false;
            }
        }
        true
    }

    /// Deletes the files that hold no lap. One that remains is harmless.
    pub(super) fn delete_spare(&self) {
        let spare = mem::take(&mut self.state.lock().spare);
        for slot in spare {
            drop(self.disk.io().remove(&slot.path));
        }
    }

    fn can_afford(&self, bytes: usize) -> bool {
        disk_space(self.disk.health().dir())
            .is_ok_and(|space| space.has_room(bytes as u64 * FREE_SPACE_DIVISOR))
    }

    /// Takes the directory offline, unless the error is a shortage.
    pub(super) fn failed(&self, source: FileError) -> LogError {
        if self.disk.health().tolerates(&source) {
            return source.into();
        }
        self.disk.health().take_offline(source.into())
    }
}
