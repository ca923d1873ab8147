//! Loads and caches manifests and indexes.

use std::sync::Arc;

use super::{Bucket, Task};
use crate::manifest::MAX_MANIFEST_BYTES;
use crate::{Manifest, ObjectKind, RemoteSegment, Result, SegmentIndexes, SegmentKey};

/// The approximate size of a cache entry without its variable parts.
const ENTRY_BYTES: usize = 1024;

impl Bucket {
    /// Returns a segment's manifest.
    ///
    /// # Errors
    ///
    /// Returns `Missing`, `Corrupt` or `Encrypted`, or the error of the request.
    pub fn manifest(&self, key: &SegmentKey) -> Result<Arc<Manifest>> {
        self.load_manifest(key).wait().map_err(self.blame(key, ObjectKind::Manifest))
    }

    /// Returns a segment's indexes, after checking their structure.
    ///
    /// # Errors
    ///
    /// Fails like [`manifest`](Self::manifest), for either object.
    pub fn indexes(&self, segment: &RemoteSegment) -> Result<SegmentIndexes> {
        let key = &segment.key;
        if let Some(indexes) = self.0.indexes.lock().get(key) {
            return Ok(indexes);
        }
        let (manifest, blame) = (self.manifest(key)?, self.blame(key, ObjectKind::Indexes));
        let (path, size) = (self.location(key, ObjectKind::Indexes), manifest.indexes_bytes());
        let get = self.spawn(|client| async move { client.get_range(&path, 0..size, size).await });
        let object = get.wait().map_err(&blame)?;
        let indexes = manifest.split(&object);
        // A cluster's metadata topic has no checksum, so the manifest repeats it.
        let crc = segment.indexes_crc.or_else(|| manifest.segment.as_ref()?.indexes_crc);
        indexes.check(segment, crc).map_err(&blame)?;
        self.0.indexes.lock().insert(key.clone(), indexes.clone(), ENTRY_BYTES + object.len());
        Ok(indexes)
    }

    /// Checks, without the caches, that a segment has a valid manifest and a `.log` object of the
    /// size that it states.
    pub(crate) fn check_complete(&self, RemoteSegment { key, .. }: &RemoteSegment) -> Result<()> {
        self.evict(key);
        let size = self.manifest(key)?.stored_bytes();
        // The manifest may be corrupt in ways that only a read detects, and then be repaired.
        self.evict(key);
        let path = self.location(key, ObjectKind::Log);
        let checked = self.spawn(|client| async move { client.check_size(&path, size).await });
        checked.wait().map_err(self.blame(key, ObjectKind::Log))
    }

    /// Starts loading a manifest unless it is cached or in flight.
    pub(super) fn load_manifest(&self, key: &SegmentKey) -> Task<Arc<Manifest>> {
        let mut manifests = self.0.manifests.lock();
        if let Some(task) = manifests.get(key).filter(|task| !task.has_failed()) {
            return task;
        }
        let (path, owned) = (self.location(key, ObjectKind::Manifest), key.clone());
        let cache = Arc::clone(&self.0.manifests);
        let task = self.spawn(|client| async move {
            let manifest = Manifest::parse(&owned, &client.get(&path, MAX_MANIFEST_BYTES).await?)?;
            // The entry's weight is known only now.
            let mut cache = cache.lock();
            if let Some(task) = cache.remove(&owned) {
                cache.insert(owned, task, ENTRY_BYTES + manifest.heap_bytes());
            }
            Ok(Arc::new(manifest))
        });
        manifests.insert(key.clone(), task.clone(), ENTRY_BYTES);
        task
    }
}
