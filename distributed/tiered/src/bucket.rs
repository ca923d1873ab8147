//! A blocking handle to the segments in an object store.

mod availability;
mod batches;
mod blocks;
mod cache;
mod client;
mod cloud;
mod executor;
#[cfg(feature = "gcs")]
mod federation;
mod long_names;
mod metadata;
#[cfg(feature = "archive")]
mod objects;
mod options;
mod redact;
mod write;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

pub use batches::Batches;
use cache::WeightedCache;
use client::Client;
use executor::{Executor, Task};
use futures_util::{StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
pub use options::BucketOptions;
use parking_lot::Mutex;
#[cfg(feature = "archive")]
pub(crate) use write::restrict;

use crate::error::Fault;
use crate::{Manifest, ObjectKind, PartitionId, Result, SegmentIndexes, SegmentKey, TieredError};

/// The number of keys that a listing buffers.
const LIST_PAGE: usize = 1000;

/// How often a listing restarts after a truncated response.
const LIST_RETRIES: usize = 4;

/// Segments in a directory or a cloud bucket, in the layout of Aiven's plugin.
///
/// Clones share one runtime and one set of caches. Every call blocks, and can fail with `Request`,
/// `Timeout`, `Unavailable` or `Closed`. A lack of disk space, descriptors or memory is `Io`.
#[derive(Clone)]
#[doc(alias = "RemoteStorageManager")]
pub struct Bucket(Arc<Shared>);

struct Shared {
    /// The URL, without a trailing slash.
    name: String,
    key_prefix: String,
    /// The root of a directory bucket.
    directory: Option<PathBuf>,
    mount: Mutex<availability::Mount>,
    #[cfg(feature = "archive")]
    lease: Mutex<std::sync::Weak<crate::archive::Holder>>,
    client: Arc<Client>,
    executor: Executor,
    manifests: Arc<Mutex<WeightedCache<SegmentKey, Task<Arc<Manifest>>>>>,
    indexes: Mutex<WeightedCache<SegmentKey, SegmentIndexes>>,
    cursors: Mutex<batches::Cursors>,
    blocks: Mutex<blocks::BlockCache>,
}

impl Bucket {
    /// Opens a bucket with the default options.
    ///
    /// # Errors
    ///
    /// Fails like [`BucketOptions::open`].
    pub fn open(url: &str) -> Result<Self> {
        Self::options().open(url)
    }

    /// Returns the default options.
    pub fn options() -> BucketOptions {
        BucketOptions::default()
    }

    /// Fails all pending and later requests of every clone with `Closed`. Does not wait.
    pub fn close(&self) {
        self.0.executor.close();
    }

    /// Returns an object's URL, for messages.
    #[must_use]
    pub fn object_url(&self, key: &SegmentKey, kind: ObjectKind) -> String {
        format!("{self}/{}", self.location(key, kind))
    }

    /// Passes the key and size of every object under `dir` to `visit`, in arbitrary order.
    ///
    /// Keys are relative to the URL and the key prefix. An empty `dir` lists everything,
    /// except the unreadable directories of a directory bucket that are not named like a topic.
    ///
    /// # Errors
    ///
    /// Returns the first error of a request or of `visit`.
    pub fn list(&self, dir: &str, mut visit: impl FnMut(&str, u64) -> Result<()>) -> Result<()> {
        let prefix = &self.0.key_prefix;
        let root = match dir {
            "" => prefix.rsplit_once('/').map_or("", |(parent, _)| parent).to_owned(),
            _ => format!("{prefix}{dir}"),
        };
        let Some(top) = self.0.directory.as_ref().filter(|_| root.is_empty()) else {
            return self.list_below(&root, &mut visit);
        };
        let failed = TieredError::io("list", top);
        for entry in std::fs::read_dir(top).map_err(&failed)? {
            let entry = entry.map_err(&failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_topic = PartitionId::parse(&format!("{name}/0")).is_some()
                || long_names::head(&name).is_some();
            match (entry.path().metadata(), name.strip_prefix(prefix)) {
                (Ok(file), Some(key)) if file.is_file() => visit(key, file.len())?,
                // The root of a volume also has directories such as `lost+found`.
                _ if is_topic || entry.path().read_dir().is_ok() => {
                    match self.list_below(&name, &mut visit) {
                        Err(TieredError::Request { .. }) if !is_topic => {}
                        listed => listed?,
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn list_below(&self, root: &str, visit: &mut dyn FnMut(&str, u64) -> Result<()>) -> Result<()> {
        let prefix = &self.0.key_prefix;
        let failed = |fault: Fault| fault.at(format!("{self}/{root}"));
        let (mut listing, mut retries) = (Arc::new(tokio::sync::Mutex::new(None)), 0);
        // After a restart, keys are skipped up to the last visited one. `list_with_offset` would
        // lose keys on a server that does not sort them.
        let (mut last, mut interruption) = (None, None);
        loop {
            let (stream, root) = (Arc::clone(&listing), self.path(root));
            let page = self.spawn(|client| async move {
                let mut stream = stream.lock().await;
                let stream = stream.get_or_insert_with(|| client.store.list(Some(&root)));
                client.call(stream.take(LIST_PAGE).try_collect::<Vec<_>>()).await
            });
            let page = match page.wait() {
                Err(fault) if retries < LIST_RETRIES && is_truncated_listing(&fault) => {
                    (listing, retries) = (Arc::default(), retries + 1);
                    interruption = last.is_some().then_some(fault);
                    continue;
                }
                page => page.map_err(failed)?,
            };
            let is_last_page = page.len() < LIST_PAGE;
            for object in page {
                if interruption.is_some() {
                    interruption.take_if(|_| last.as_ref() == Some(&object.location));
                    continue;
                }
                let joined =
                    self.is_directory().then(|| long_names::join(object.location.as_ref()));
                if let Some(key) =
                    joined.as_deref().unwrap_or(object.location.as_ref()).strip_prefix(prefix)
                {
                    visit(key, object.size)?;
                }
                last = Some(object.location);
            }
            if is_last_page {
                return interruption.map(failed).map_or(Ok(()), Err);
            }
        }
    }

    /// Returns whether any object of the segment exists.
    pub(crate) fn contains(&self, key: &SegmentKey) -> Result<bool> {
        for kind in ObjectKind::ALL {
            if self.has_object(key, kind)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn has_object(&self, key: &SegmentKey, kind: ObjectKind) -> Result<bool> {
        let path = self.location(key, kind);
        let head = self.spawn(|client| async move { client.call(client.store.head(&path)).await });
        match head.wait() {
            Err(Fault::Missing) => Ok(false),
            found => found.map(|_| true).map_err(self.blame(key, kind)),
        }
    }

    fn location(&self, key: &SegmentKey, kind: ObjectKind) -> object_store::path::Path {
        let prefix = key.prefix.as_deref().unwrap_or(&self.0.key_prefix);
        self.path(&format!("{prefix}{}", key.object(kind)))
    }

    /// Returns the location of a key that includes its prefix.
    fn path(&self, key: &str) -> object_store::path::Path {
        if self.is_directory() { client::path(&long_names::split(key)) } else { client::path(key) }
    }

    /// Returns a function that names the object in a fault. Corruption evicts the segment from the
    /// caches, so that a retry sees a repaired object. An object is missing only if the bucket is
    /// available.
    pub(crate) fn blame(
        &self,
        key: &SegmentKey,
        kind: ObjectKind,
    ) -> impl Fn(Fault) -> TieredError {
        move |fault| {
            if matches!(fault, Fault::Corrupt(_)) {
                self.evict(key);
            }
            if matches!(fault, Fault::Missing)
                && let Err(error) = self.check_exists()
            {
                return error;
            }
            fault.at(self.object_url(key, kind))
        }
    }

    fn evict(&self, key: &SegmentKey) {
        self.0.manifests.lock().remove(key);
        self.0.indexes.lock().remove(key);
        self.0.blocks.lock().remove(key);
    }

    fn spawn<T, F>(&self, request: impl FnOnce(Arc<Client>) -> F) -> Task<T>
    where
        T: Clone + Send + Sync + 'static,
        F: Future<Output = Result<T, Fault>> + Send + 'static,
    {
        self.0.executor.spawn(request(Arc::clone(&self.0.client)))
    }
}

/// Recognizes the listing failures that `object_store` does not retry. Their types are private.
fn is_truncated_listing(fault: &Fault) -> bool {
    matches!(fault, Fault::Request(message) if message.contains("list response"))
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.name)
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.0.name).finish()
    }
}
