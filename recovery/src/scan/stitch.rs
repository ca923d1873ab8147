//! Merges the results of parallel chunk searches into one ordered scan.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use alluvium_record_format::{Corruption, Offset};
use parking_lot::{Condvar, Mutex};

use super::chunks::find_batches;
use super::{FoundBatch, LogFile, ScanConfig, Step, Walk};
use crate::FileError;

/// The maximum number of workers in one scan.
const MAX_THREADS: usize = 256;

/// How a scan ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanEnd {
    /// The position after the last accepted batch.
    pub(crate) valid_bytes: u32,
    /// The corruption at that position. `None` at the end of the file or if the visitor stopped.
    pub(crate) damage: Option<Corruption>,
}

/// A callback that receives each batch and its corruption, if any.
pub(crate) type Visit<'v> = dyn FnMut(&FoundBatch, Option<Corruption>) -> ControlFlow<()> + 'v;

/// Verifies and visits the batches of a file in order, on the calling thread.
///
/// Worker threads verify later chunks in advance. Their results are used only at positions that the
/// sequential walk reaches, so the outcome does not depend on the thread count.
pub(crate) fn scan(
    file: &LogFile,
    segment_base: Offset,
    config: ScanConfig,
    visit: &mut Visit<'_>,
) -> Result<ScanEnd, FileError> {
    if config.threads <= 1 || config.chunk_bytes == 0 || file.len() <= config.chunk_bytes {
        return scan_from(file, 0, visit);
    }
    let config = config.threads(config.threads.min(MAX_THREADS));
    let ahead = LookAhead::new(file, segment_base, config);
    thread::scope(|scope| {
        // The scope joins the workers, so they must be stopped even after a panic.
        let _stop = StopOnDrop(&ahead);
        let spawn = |_: &usize| thread::Builder::new().spawn_scoped(scope, || ahead.work()).is_ok();
        if (0..config.threads).take_while(spawn).count() == 0 {
            // No thread is available, so the sequential walk verifies every batch.
            ahead.stop();
        }
        let mut take = |chunk| ahead.take(chunk);
        Stitcher::new(file).run(&mut take, config.chunk_bytes, visit)
    })
}

/// Like [`scan`] without workers, from the batch at `position` on.
pub(crate) fn scan_from(
    file: &LogFile,
    position: u32,
    visit: &mut Visit<'_>,
) -> Result<ScanEnd, FileError> {
    let mut stitcher = Stitcher::new(file);
    stitcher.walk.jump(position);
    stitcher.run(&mut |_| Vec::new(), file.len(), visit)
}

/// The sequential walk, which skips the batches that workers have verified.
struct Stitcher<'f> {
    walk: Walk<'f>,
    end: u32,
}

impl<'f> Stitcher<'f> {
    fn new(file: &'f LogFile) -> Self {
        Self { walk: Walk::content(file, 0), end: file.len() }
    }

    fn run(
        mut self,
        take: &mut dyn FnMut(u32) -> Vec<FoundBatch>,
        chunk_bytes: u32,
        visit: &mut Visit<'_>,
    ) -> Result<ScanEnd, FileError> {
        for chunk in 0_u32.. {
            let chunk_end = chunk.saturating_add(1).saturating_mul(chunk_bytes).min(self.end);
            let found = take(chunk);
            if let ControlFlow::Break(end) = self.chunk(&found, chunk_end, visit)? {
                return Ok(end);
            }
        }
        Ok(ScanEnd { valid_bytes: self.walk.position(), damage: None })
    }

    /// Visits the batches that start before `chunk_end`.
    fn chunk(
        &mut self,
        mut ahead: &[FoundBatch],
        chunk_end: u32,
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<ScanEnd>, FileError> {
        while self.walk.position() < chunk_end || chunk_end == self.end {
            let at = self.walk.position();
            let stop = |damage| Ok(ControlFlow::Break(ScanEnd { valid_bytes: at, damage }));
            while ahead.first().is_some_and(|batch| batch.position.get() < at) {
                ahead = ahead.get(1..).unwrap_or_default();
            }
            let step = match ahead.first() {
                Some(batch) if batch.position.get() == at => {
                    self.walk.skip(batch);
                    Step::Batch(*batch)
                }
                _ => self.walk.step()?,
            };
            let flow = match step {
                Step::Batch(batch) => visit(&batch, None),
                Step::Bad(batch, damage) => visit(&batch, Some(damage)),
                Step::Damage(damage) => return stop(Some(damage)),
                Step::End => return stop(None),
            };
            if flow.is_break() {
                return stop(None);
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// The work queue. Workers run at most two chunks each ahead of the stitcher.
struct LookAhead<'f> {
    file: &'f LogFile,
    segment_base: Offset,
    config: ScanConfig,
    stopped: AtomicBool,
    chunks: Mutex<Chunks>,
    changed: Condvar,
}

#[derive(Default)]
struct Chunks {
    /// The first unclaimed chunk.
    next: u32,
    /// The chunk that the stitcher waits for.
    wanted: u32,
    done: BTreeMap<u32, Vec<FoundBatch>>,
}

impl<'f> LookAhead<'f> {
    fn new(file: &'f LogFile, segment_base: Offset, config: ScanConfig) -> Self {
        let (stopped, changed) = (AtomicBool::new(false), Condvar::new());
        Self { file, segment_base, config, stopped, chunks: Mutex::default(), changed }
    }

    /// Searches chunk after chunk until none is left or the stitcher has stopped.
    fn work(&self) {
        while let Some(chunk) = self.claim() {
            let start = chunk.saturating_mul(self.config.chunk_bytes);
            let end = start.saturating_add(self.config.chunk_bytes).min(self.file.len());
            let mut searched = Searched { ahead: self, chunk, found: Vec::new() };
            let found = find_batches(self.file, (start, end), self.segment_base, &self.stopped);
            // The sequential walk repeats a failed read and reports the error.
            searched.found = found.unwrap_or_default();
        }
    }

    fn claim(&self) -> Option<u32> {
        let ahead = u32::try_from(self.config.threads.saturating_mul(2)).unwrap_or(u32::MAX);
        let mut chunks = self.chunks.lock();
        while !self.is_stopped() && chunks.next >= chunks.wanted.saturating_add(ahead) {
            self.changed.wait(&mut chunks);
        }
        let chunk = chunks.next;
        let start = u64::from(chunk).saturating_mul(self.config.chunk_bytes.into());
        if self.is_stopped() || start >= self.file.len().into() {
            return None;
        }
        chunks.next = chunk.saturating_add(1);
        Some(chunk)
    }

    /// Waits for a chunk's batches. Returns none if a worker panicked.
    fn take(&self, chunk: u32) -> Vec<FoundBatch> {
        let mut chunks = self.chunks.lock();
        chunks.wanted = chunk;
        self.changed.notify_all();
        loop {
            if let Some(found) = chunks.done.remove(&chunk) {
                return found;
            }
            if self.is_stopped() {
                return Vec::new();
            }
            self.changed.wait(&mut chunks);
        }
    }

    fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        let _held = self.chunks.lock();
        self.changed.notify_all();
    }

    fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }
}

/// Stops the workers on drop.
struct StopOnDrop<'a, 'f>(&'a LookAhead<'f>);

impl Drop for StopOnDrop<'_, '_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Publishes a chunk's batches on drop. A panic stops all workers, so that the stitcher does not
/// wait forever.
struct Searched<'a, 'f> {
    ahead: &'a LookAhead<'f>,
    chunk: u32,
    found: Vec<FoundBatch>,
}

impl Drop for Searched<'_, '_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.ahead.stop();
        }
        let found = std::mem::take(&mut self.found);
        self.ahead.chunks.lock().done.insert(self.chunk, found);
        self.ahead.changed.notify_all();
    }
}
