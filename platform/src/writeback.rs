//! Repeats the writes that a failed sync has dropped.
//!
//! After a failed writeback, Linux reports the error once and marks the pages clean. They still
//! read correctly, in any process, and later syncs succeed without writing them. No call tells such
//! a page from a durable one, so this module compares the page cache with the disk.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;

use rustix::param::page_size;

use crate::cache::{Advice, advise, mincore, page_bytes};
use crate::file_system::FileSystem;
use crate::{Shortage, sync};

/// The unit of eviction. The kernel evicts only whole folios, which have at most this size.
const CHUNK_BYTES: usize = 2 << 20;

/// Ensures that the next successful sync of `file` makes its content durable, even if an earlier
/// sync has failed. Returns whether any page had to be written again.
///
/// The bytes before `from` must be known to be durable. The file must be open for writing, with no
/// other writer and no mapping. Its content and modification time stay the same.
///
/// Waits for the file's dirty pages, then reads its cached pages from the disk again. Where pages
/// cannot be evicted, as on tmpfs, FUSE and macOS, it writes them again instead. It holds 4 MiB,
/// and one byte for each page.
///
/// # Errors
///
/// Returns the error of a read or write. The file is then as a power failure could have left it.
pub fn repeat_lost_writes(file: &File, from: u64) -> io::Result<bool> {
    let before = file.metadata()?;
    if from >= before.len() {
        return Ok(false);
    }
    let kind = FileSystem::of(file);
    // The comparison below finds the pages that this fails to write.
    drop(wait_for_writeback(file, kind));
    let chunk_bytes = CHUNK_BYTES as u64;
    let start = from - from % chunk_bytes;
    let pages = |bytes: u64| usize::try_from(bytes).map_err(io::Error::other);
    // Queried once, because each read below can cache further pages.
    let count = pages((before.len() - start).div_ceil(page_bytes()))?;
    let mut suspects = cached_pages(file, kind, start, count);
    suspects[..pages((from - start) / page_bytes())?].fill(false);
    let mut chunk = Chunk { file, kind, file_bytes: before.len(), buffers: Default::default() };
    let mut was_lost = false;
    let starts = (start..).step_by(CHUNK_BYTES);
    for (start, suspects) in starts.zip(suspects.chunks(CHUNK_BYTES / page_size())) {
        was_lost |= chunk.repeat(start, suspects)?;
    }
    repeat_last_byte(file, before.len() - 1)?;
    // Only the owner may do this. Retention uses the time only for records without timestamps.
    drop(before.modified().and_then(|time| file.set_modified(time)));
    Ok(was_lost)
}

/// Compares one chunk at a time.
struct Chunk<'a> {
    file: &'a File,
    kind: FileSystem,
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
            if buffer.len() < len {
                *buffer = vec![0; len];
            }
            &mut buffer[..len]
        });
        file.read_exact_at(cached, position)?;
        // A write needs this too: ext4 would put it into an extent that still reads as zeros.
        drop(advise(file, start, NonZeroU64::new(CHUNK_BYTES as u64), Advice::DontNeed));
        let kept = cached_pages(file, self.kind, position, suspects.len());
        let is_readable = !kept.contains(&false) || file.read_exact_at(stored, position).is_ok();
        let is_lost = |(index, (cached, stored)): (usize, (&[u8], &[u8]))| {
            // A hole stays a hole, because filling it needs space.
            let is_unproven = || cached.iter().any(|byte| *byte != 0);
            suspects[index]
                && (!is_readable || if kept[index] { is_unproven() } else { cached != stored })
        };
        let lost: Vec<_> =
            cached.chunks(page).zip(stored.chunks(page)).enumerate().map(is_lost).collect();
        let mut done = 0;
        for run in lost.chunk_by(bool::eq) {
            let end = len.min(done + run.len() * page);
            if run[0] {
                file.write_all_at(&cached[done..end], position + done as u64)?;
            }
            done = end;
        }
        Ok(lost.contains(&true))
    }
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
        let wait = || crate::sys::sync_file_range(file, flags);
        return wait().or_else(|_| wait());
    }
    sync::sync_data(file)
}

/// Makes XFS and Btrfs store the file's length, which they do only after a successful write.
fn repeat_last_byte(file: &File, position: u64) -> io::Result<()> {
    let mut byte = [0];
    file.read_exact_at(&mut byte, position)?;
    match file.write_all_at(&byte, position) {
        // A full copy-on-write disk must not prevent startup.
        Err(error) if Shortage::of(&error).is_some_and(Shortage::is_storage) => Ok(()),
        written => written,
    }
}

#[test]
fn the_content_and_the_modification_time_stay_the_same() {
    let content: Vec<u8> = (0..=250).collect::<Vec<_>>().repeat(CHUNK_BYTES / 100);
    let (file, time) = (tempfile::tempfile().unwrap(), std::time::UNIX_EPOCH);
    file.write_all_at(&content, 10_000).unwrap();
    file.set_modified(time).unwrap();
    for from in [0, 1, 4096, CHUNK_BYTES + 5000, content.len() + 9999, usize::MAX] {
        repeat_lost_writes(&file, from as u64).unwrap();
        let mut found = vec![1; content.len() + 10_000];
        file.read_exact_at(&mut found, 0).unwrap();
        assert!(found[..10_000] == [0; 10_000] && found[10_000..] == content, "{from}");
        let after = file.metadata().unwrap();
        assert_eq!((after.len(), after.modified().unwrap()), (found.len() as u64, time));
    }
}
