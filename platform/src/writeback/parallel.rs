//! Compares a large file with the disk on several threads, so that the disk never waits for a CPU.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Mutex;
use std::thread;

use memmap2::MmapMut;
use rustix::param::page_size;

use super::direct::{self, OnDisk};
use crate::file::{OpenMode, open_without_atime, path_of};

const THREADS: usize = 4;
/// The size of one read. Both copies fit a core's cache.
const STEP_BYTES: usize = 512 << 10;
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// One thread compares fewer cached bytes in a few milliseconds.
const MIN_BYTES: usize = 8 << 20;

/// Clears the entries of `suspects` whose pages the disk is proven to have. The first entry is the
/// page at `start`.
///
/// Changes nothing in the file. After any error or difference, the pages stay suspect.
pub(super) fn clear_stored(file: &File, start: u64, suspects: &mut [bool]) {
    let page = page_size();
    if crate::is_portable() || suspects.iter().filter(|it| **it).count() < MIN_BYTES / page {
        return;
    }
    let steps = (start..).step_by(STEP_BYTES).zip(suspects.chunks_exact_mut(STEP_BYTES / page));
    let steps = Mutex::new(steps.filter(|(_, pages)| !pages.contains(&false)));
    let next = || steps.lock().ok()?.next();
    let compare = || -> io::Result<()> {
        // Each thread sets `O_DIRECT`, which a duplicated descriptor would share.
        let file = open_without_atime(path_of(file).as_ref(), OpenMode::Read, 0)?;
        let mut memory = MmapMut::map_anon(2 * HUGE_PAGE_BYTES)?;
        // A device fills contiguous memory faster: a virtio disk nearly three times as fast.
        #[cfg(target_os = "linux")]
        drop(memory.advise(memmap2::Advice::HugePage));
        let aligned = memory.as_ptr().align_offset(HUGE_PAGE_BYTES);
        let (cached, stored) = memory[aligned..].split_at_mut(STEP_BYTES);
        while let Some((position, pages)) = next() {
            file.read_exact_at(cached, position)?;
            if direct::compare(&file, position, cached, stored)? != OnDisk::Equal {
                break;
            }
            pages.fill(false);
        }
        Ok(())
    };
    thread::scope(|scope| {
        for _ in 1..THREADS {
            drop(thread::Builder::new().name("compare".into()).spawn_scoped(scope, compare));
        }
        drop(compare());
    });
}
