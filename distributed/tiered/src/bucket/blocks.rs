//! Ranged reads of `.log` objects, and the cache of prefetched blocks.
//!
//! Prefetch never evicts a block that another reader is about to use. When the cache is full,
//! readers request exactly the ranges that they need, so many readers cannot thrash it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{Bucket, Task};
use crate::error::Fault;
use crate::manifest::Chunks;
use crate::{Manifest, ObjectKind, RemoteSegment, Result, SegmentKey, Span};

const BLOCK_BYTES: u32 = 2 << 20;

/// The number of later segments that prefetch looks into.
const MAX_SEGMENTS_AHEAD: usize = 32;

/// How long a prefetched block is reserved for an idle reader.
const RESERVATION: Duration = Duration::from_secs(2);

pub(super) struct BlockCache {
    /// Keyed by segment and start position.
    blocks: BTreeMap<(SegmentKey, u32), Block>,
    used: usize,
    limit: usize,
}

struct Block {
    task: Task<Bytes>,
    weight: usize,
    reserved_until: Instant,
}

impl Block {
    /// Returns the block's allocation, unless a reader still uses it.
    fn into_buffer(self) -> Option<Vec<u8>> {
        Some(self.task.into_value()?.try_into_mut().ok()?.into())
    }
}

impl BlockCache {
    pub(super) const fn new(limit: usize) -> Self {
        Self { blocks: BTreeMap::new(), used: 0, limit }
    }

    pub(super) fn remove(&mut self, key: &SegmentKey) {
        self.blocks.retain(|(segment, _), _| segment != key);
        self.used = self.blocks.values().map(|block| block.weight).sum();
    }

    /// Reserves a block, and calls `load` if it is absent. Returns false if there is no room.
    ///
    /// `load` receives the buffer of an evicted block, which saves the page faults of a new one.
    fn reserve(
        &mut self,
        key: &SegmentKey,
        range: &Range<u32>,
        load: impl FnOnce(Vec<u8>) -> Task<Bytes>,
    ) -> bool {
        let (id, now) = ((key.clone(), range.start), Instant::now());
        let reserved_until = now + RESERVATION;
        if let Some(block) = self.blocks.get_mut(&id) {
            block.reserved_until = reserved_until;
            return true;
        }
        // The minimum bounds the number of blocks of tiny segments.
        let weight = range.len().max(64 << 10);
        let mut buffer = None;
        // Only reserved blocks may use the second half, so one reader does not fill the cache.
        while self.used + weight > self.limit / 2 {
            let idle = (self.blocks.iter())
                .filter(|(_, block)| block.reserved_until <= now && block.task.peek().is_some())
                .min_by_key(|(_, block)| block.reserved_until);
            let idle = idle.map(|(id, _)| id.clone());
            let Some(evicted) = idle.and_then(|id| self.blocks.remove(&id)) else { break };
            self.used -= evicted.weight;
            buffer = buffer.or_else(|| evicted.into_buffer());
        }
        if self.used + weight > self.limit {
            return false;
        }
        self.used += weight;
        let task = load(buffer.unwrap_or_default());
        self.blocks.insert(id, Block { task, weight, reserved_until });
        true
    }

    /// Ends the reservation of the blocks that end within a range that has been read.
    pub(super) fn release(&mut self, key: &SegmentKey, manifest: &Manifest, read: Range<u32>) {
        let is_passed = |block: &Range<u32>| block.end <= read.end;
        for range in blocks(manifest, read.start).take_while(is_passed) {
            if let Some(block) = self.blocks.get_mut(&(key.clone(), range.start)) {
                block.reserved_until = Instant::now();
            }
        }
    }

    fn get(&self, key: &SegmentKey, start: u32) -> Option<Task<Bytes>> {
        let task = &self.blocks.get(&(key.clone(), start))?.task;
        (!task.has_failed()).then(|| task.clone())
    }
}

/// Returns the block that contains `position` and all later ones. Blocks consist of whole chunks.
fn blocks(manifest: &Manifest, position: u32) -> impl Iterator<Item = Range<u32>> {
    let chunk = manifest.chunks.as_ref().map_or(1, Chunks::chunk_bytes);
    let (step, size) = (BLOCK_BYTES.next_multiple_of(chunk), manifest.size_bytes());
    let starts = (position - position % step..size).step_by(step as usize);
    starts.map(move |start| start..size.min(start + step))
}

impl Bucket {
    /// Reads part of the original `.log` file in one request, without verifying its batches. The
    /// range is clamped to the file.
    ///
    /// # Errors
    ///
    /// Fails like [`manifest`](Self::manifest), for either object.
    pub fn read_range(&self, key: &SegmentKey, range: Range<u32>) -> Result<Bytes> {
        let task = self.load_range(key, &self.manifest(key)?, range, Vec::new());
        task.wait().map_err(self.blame(key, ObjectKind::Log))
    }

    pub(super) fn load_range(
        &self,
        key: &SegmentKey,
        manifest: &Arc<Manifest>,
        range: Range<u32>,
        buffer: Vec<u8>,
    ) -> Task<Bytes> {
        let (path, manifest) = (self.location(key, ObjectKind::Log), Arc::clone(manifest));
        let range = range.start..range.end.min(manifest.size_bytes());
        self.spawn(|client| async move {
            let size = manifest.stored_bytes();
            match &manifest.chunks {
                Some(chunks) if !range.is_empty() => {
                    let stored = client.get_range(&path, chunks.stored_range(&range), size).await?;
                    chunks.decompress(&range, stored)
                }
                _ => {
                    let range = range.start.into()..range.end.into();
                    client.get_range_into(&path, range, size, buffer).await
                }
            }
        })
    }

    /// Returns at least `range` from prefetched blocks. Copies only if it spans several.
    pub(super) fn cached(
        &self,
        key: &SegmentKey,
        manifest: &Manifest,
        range: &Range<u32>,
    ) -> Result<Option<Bytes>, Fault> {
        let mut joined = Vec::new();
        for block in blocks(manifest, range.start).take_while(|block| block.start < range.end) {
            let Some(task) = self.0.blocks.lock().get(key, block.start) else { return Ok(None) };
            let bytes = task.wait()?.slice(range.start.saturating_sub(block.start) as usize..);
            if joined.is_empty() && bytes.len() >= range.len() {
                return Ok(Some(bytes));
            }
            joined.extend_from_slice(&bytes[..bytes.len().min(range.len() - joined.len())]);
        }
        Ok(Some(joined.into()))
    }

    /// Starts loading about `bytes` from `position` on, continuing into the later segments.
    pub(super) fn prefetch(
        &self,
        segment: &RemoteSegment,
        later: &[Span],
        mut position: u32,
        bytes: usize,
    ) {
        // A reader waits at the end of a block, which then no longer counts as read-ahead.
        let limit = self.0.blocks.lock().limit;
        let window = bytes.min(limit / 2 + BLOCK_BYTES as usize).min(limit);
        let later = later.iter().take(MAX_SEGMENTS_AHEAD).map(|span| &*span.segment);
        let mut distance = 0;
        for RemoteSegment { key, size_bytes, .. } in [segment].into_iter().chain(later) {
            // Manifests run one window ahead of the blocks that depend on them.
            if distance >= 2 * window {
                return;
            }
            if let Some(Ok(manifest)) = self.load_manifest(key).peek() {
                let end = (position as usize + window).saturating_sub(distance);
                let mut cache = self.0.blocks.lock();
                let has_room = blocks(manifest, position)
                    .take_while(|block| (block.start as usize) < end)
                    .all(|it| {
                        let load = |buffer| self.load_range(key, manifest, it.clone(), buffer);
                        cache.reserve(key, &it, load)
                    });
                if !has_room {
                    return;
                }
            }
            distance += size_bytes.saturating_sub(position) as usize;
            position = 0;
        }
    }
}
