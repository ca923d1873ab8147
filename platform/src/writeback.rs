//! Repeats the writes that a failed sync has dropped.
//!
//! After a failed writeback, Linux reports the error once and marks the pages clean. They still
//! read correctly, in any process, and later syncs succeed without writing them. No call tells such
//! a page from a durable one, so this module compares the page cache with the disk.

mod direct;
mod parallel;

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::fs::{OFlags, fcntl_getfl};
use rustix::param::page_size;

use self::direct::OnDisk;
use crate::cache::{Advice, advise, mincore, page_bytes};
use crate::file_system::FileSystem;
use crate::{Shortage, sync};

/// Ensures that the next successful sync of `file` makes its content durable, even if an earlier
/// sync has failed. Returns whether any page had to be written again.
///
/// The bytes before `from` must be known to be durable. The file must be open for writing, with no
/// other writer and no mapping. Its content and modification time stay the same.
///
/// Waits for the file's dirty pages, then reads its cached pages from the disk again. Where the
/// cache cannot be bypassed, as on tmpfs, FUSE and macOS, it writes them again as a precaution. A
/// full copy-on-write disk refuses that, which is an error only if there is evidence of a lost
/// write. With 4 KiB pages, the call holds 8 MiB and one byte for each page. It compares a large
/// file on four threads.
///
/// # Errors
///
/// Returns the error of a read or write. The file is then as a power failure could have left it.
/// Returns `InvalidInput` for a file in append mode, where Linux ignores the position of a write.
pub fn repeat_lost_writes(file: &File, from: u64) -> io::Result<bool> {
    if fcntl_getfl(file)?.contains(OFlags::APPEND) {
        let reason =
            "cannot repeat the writes of a file in append mode; open it with `write(true)`";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
    }
    let before = file.metadata()?;
    if from >= before.len() {
        return Ok(false);
    }
    let kind = FileSystem::of(file);
    // The comparison below finds the pages that this fails to write.
    let has_failed = wait_for_writeback(file, kind).is_err();
    let start = from - from % chunk_bytes() as u64;
    let pages = |bytes: u64| usize::try_from(bytes).map_err(io::Error::other);
    // Queried once, because each read below can cache further pages.
    let count = pages((before.len() - start).div_ceil(page_bytes()))?;
    let mut suspects = cached_pages(file, kind, start, count);
    suspects[..pages((from - start) / page_bytes())?].fill(false);
    if kind != FileSystem::Fuse {
        parallel::clear_stored(file, start, &mut suspects);
    }
    let mut chunk =
        Chunk { file, kind, has_failed, file_bytes: before.len(), buffers: Default::default() };
    let mut was_lost = false;
    let starts = (start..).step_by(chunk_bytes());
    for (start, suspects) in starts.zip(suspects.chunks(chunk_bytes() / page_size())) {
        was_lost |= chunk.repeat(start, suspects)?;
    }
    repeat_last_byte(file, before.len() - 1)?;
    // Only the owner may do this. Retention uses the time only for records without timestamps.
    drop(before.modified().and_then(|time| file.set_modified(time)));
    Ok(was_lost)
}

/// Returns whether the disk lacks any of the cached `bytes` of a file that has been synced.
///
/// This finds a failed writeback whose error another descriptor has taken. No other thread may use
/// the open file description of `file`. Where the cache cannot be bypassed, the call evicts the
/// pages instead, so that the caller's next read shows the disk.
///
/// # Errors
///
/// Returns the error of a read.
pub fn has_lost_writes(file: &File, bytes: Range<u64>) -> io::Result<bool> {
    let (chunk, page) = (chunk_bytes(), page_size());
    let (mut cached, mut stored) = (Vec::new(), Vec::new());
    for start in (bytes.start - bytes.start % page_bytes()..bytes.end).step_by(chunk) {
        let len = usize::try_from(bytes.end - start).map_or(chunk, |it| it.min(chunk));
        cached.resize(len, 0);
        stored.resize(len + 2 * page, 0);
        file.read_exact_at(&mut cached, start)?;
        match direct::compare(file, start, &cached, &mut stored)? {
            OnDisk::Equal => {}
            OnDisk::Different => return Ok(true),
            OnDisk::Unknown => {
                let pages = NonZeroU64::new(len.next_multiple_of(page) as u64);
                drop(advise(file, start, pages, Advice::DontNeed));
            }
        }
    }
    Ok(false)
}

/// Returns the unit of eviction. The kernel evicts only whole folios. The largest has the pages of
/// one page table, and at most 2,048.
fn chunk_bytes() -> usize {
    page_size() * (page_size() / 8).min(2048)
}

/// Compares one chunk at a time.
struct Chunk<'a> {
    file: &'a File,
    kind: FileSystem,
    /// Whether there is evidence of a lost write.
    has_failed: bool,
    file_bytes: u64,
    buffers: [Vec<u8>; 2],
}

impl Chunk<'_> {
    /// Writes the suspect pages that the disk is not proven to have. Returns whether there was one.
    fn repeat(&mut self, start: u64, suspects: &[bool]) -> io::Result<bool> {
        let Some(first) = suspects.iter().position(|it| *it) else { return Ok(false) };
        let last = suspects.iter().rposition(|it| *it).unwrap_or(first);
        let (file, page, suspects) = (self.file, page_size(), &suspects[first..=last]);
        let position = start + (first * page) as u64;
        let rest = usize::try_from(self.file_bytes - position).unwrap_or(usize::MAX);
        let len = rest.min(suspects.len() * page);
        let [cached, stored] = self.buffers.each_mut().map(|buffer| {
            if buffer.len() < len + 2 * page {
                *buffer = vec![0; len + 2 * page];
            }
            buffer
        });
        // Once a lost page is evicted, ext4 can fail its reads until the next mount. A bad sector
        // looks the same, so the page is not overwritten.
        file.read_exact_at(&mut cached[..len], position)?;
        let cached = &cached[..len];
        let on_disk = match self.kind {
            FileSystem::Fuse => OnDisk::Unknown,
            _ => direct::compare(file, position, cached, stored)?,
        };
        if on_disk == OnDisk::Equal {
            return Ok(false);
        }
        // A write needs this too: ext4 would put it into an extent that still reads as zeros.
        drop(advise(file, start, NonZeroU64::new(chunk_bytes() as u64), Advice::DontNeed));
        let kept = cached_pages(file, self.kind, position, suspects.len());
        let is_readable = file.read_exact_at(&mut stored[..len], position).is_ok();
        self.has_failed |= on_disk == OnDisk::Different || !is_readable || stored[..len] != *cached;
        let zeros = vec![0; page];
        let is_lost = |(index, (cached, stored)): (usize, (&[u8], &[u8]))| {
            // A hole stays a hole, because filling it needs space.
            let is_unproven = || kept[index] && !zeros.starts_with(cached);
            suspects[index] && (!is_readable || cached != stored || is_unproven())
        };
        let lost: Vec<_> =
            cached.chunks(page).zip(stored[..len].chunks(page)).enumerate().map(is_lost).collect();
        let written = write_pages(file, position, cached, &lost);
        if self.has_failed { written } else { unless_full(written) }?;
        if on_disk == OnDisk::Different
            && direct::compare(file, position, cached, stored)? == OnDisk::Different
        {
            return Err(io::Error::other(format!(
                "the page cache still differs from the disk after byte {position}; check the \
                 device, and stop the programs that map or send this file"
            )));
        }
        Ok(lost.contains(&true))
    }
}

/// Writes the pages of `bytes` that `selected` marks.
fn write_pages(file: &File, position: u64, bytes: &[u8], selected: &[bool]) -> io::Result<()> {
    let mut done = 0;
    for run in selected.chunk_by(bool::eq) {
        let end = bytes.len().min(done + run.len() * page_size());
        if run[0] {
            file.write_all_at(&bytes[done..end], position + done as u64)?;
        }
        done = end;
    }
    Ok(())
}

/// Returns which of `count` pages may be in a cache. A FUSE server has its own, which is hidden.
fn cached_pages(file: &File, kind: FileSystem, position: u64, count: usize) -> Vec<bool> {
    let mut pages = vec![0; count];
    let is_known = !crate::is_portable()
        && kind != FileSystem::Fuse
        && mincore(file, position, &mut pages).is_ok();
    pages.into_iter().map(|page| !is_known || page & 1 == 1).collect()
}

/// Writes the dirty pages and waits for them. This also clears the error of an earlier writeback.
fn wait_for_writeback(file: &File, kind: FileSystem) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if kind.is_native() {
        let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        // An earlier error ends the first call before it writes.
        let wait = || crate::sys::sync_file_range(file, (0, 0), flags);
        return wait().inspect_err(|_| drop(wait()));
    }
    sync::sync_data(file)
}

/// Makes XFS and Btrfs store the file's length, which they do only after a successful write.
fn repeat_last_byte(file: &File, position: u64) -> io::Result<()> {
    let mut byte = [0];
    file.read_exact_at(&mut byte, position)?;
    unless_full(file.write_all_at(&byte, position))
}

/// Ignores a lack of space for a precautionary write. A full copy-on-write disk must not prevent
/// startup, because only retention can free it.
fn unless_full(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if Shortage::of(&error).is_some_and(Shortage::is_storage) => Ok(()),
        written => written,
    }
}

#[test]
fn the_content_and_the_modification_time_stay_the_same() {
    let content: Vec<u8> = (0..=250).collect::<Vec<_>>().repeat(chunk_bytes() / 40);
    let (file, time) = (tempfile::tempfile().unwrap(), std::time::UNIX_EPOCH);
    file.write_all_at(&content, 10_000).unwrap();
    file.set_modified(time).unwrap();
    for from in [0, 1, 4096, chunk_bytes() + 5000, content.len() + 9999, usize::MAX] {
        repeat_lost_writes(&file, from as u64).unwrap();
        let mut found = vec![1; content.len() + 10_000];
        file.read_exact_at(&mut found, 0).unwrap();
        assert!(found[..10_000] == [0; 10_000] && found[10_000..] == content, "{from}");
        let after = file.metadata().unwrap();
        assert_eq!((after.len(), after.modified().unwrap()), (found.len() as u64, time));
    }
}

#[test]
fn a_file_in_append_mode_is_refused_unchanged() {
    let path = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&path, "batch").unwrap();
    let file = File::options().read(true).append(true).open(&path).unwrap();
    assert_eq!(repeat_lost_writes(&file, 0).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    assert_eq!(std::fs::read(&path).unwrap(), b"batch");
}
