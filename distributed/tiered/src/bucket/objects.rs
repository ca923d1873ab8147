//! Reads and writes small objects that are not part of a segment.

use std::os::unix::fs::{MetadataExt, lchown};
use std::sync::Arc;
use std::time::Instant;

use alluvium_log_manager::repair::install::create_dir_all;
use alluvium_log_manager::repair::rechecks;
use alluvium_segment::ownership::FileAccess;
use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode};

use super::{Bucket, restrict};
use crate::archive::Holder;
use crate::error::Fault;
use crate::{Result, TieredError};

impl Bucket {
    pub(crate) fn url_of(&self, key: &str) -> String {
        format!("{self}/{}", self.path_of(key))
    }

    pub(crate) fn get_object(&self, key: &str, limit: u64) -> Result<Bytes> {
        let path = self.path_of(key);
        let get = self.spawn(|client| async move { client.get(&path, limit).await });
        get.wait().map_err(|fault| fault.at(self.url_of(key)))
    }

    /// Reads the first byte of an object of `size` bytes.
    pub(crate) fn check_readable(&self, key: &str, size: u64) -> Result<()> {
        let path = self.path_of(key);
        let get = self.spawn(|client| async move { client.get_range(&path, 0..1, size).await });
        get.wait().map(drop).map_err(|fault| fault.at(self.url_of(key)))
    }

    /// Writes an object atomically. Fails if it exists with other content.
    ///
    /// Without hard links or conditional writes, only the lease excludes a concurrent writer.
    pub(crate) fn create_object(&self, key: &str, bytes: impl Into<Bytes>) -> Result<()> {
        let (bytes, mut pauses, began) = (bytes.into(), rechecks(), Instant::now());
        self.create_dir(key.rsplit_once('/').map_or("", |it| it.0))?;
        while let Err(fault) = self.put_with(key, bytes.clone(), PutMode::Create) {
            let says = |text| matches!(&fault, Fault::Request(it) if it.contains(text));
            let is_stored = match self.get_object(key, bytes.len() as u64) {
                // A request can take effect although its answer is lost, also on NFS.
                Ok(stored) if stored == bytes => true,
                Err(TieredError::Missing { .. }) => false,
                _ => return Err(fault.at(self.url_of(key))),
            };
            // A mount lacks hard links or has skipped the sync, or conditional writes are disabled.
            if self.is_directory() || (!is_stored && says("not yet implemented")) {
                self.put_object(key, bytes)?;
                break;
            }
            if is_stored {
                break;
            }
            if says("501 Not Implemented") || says("NotImplemented") {
                let reason = "the server does not implement a header; if it lacks conditional \
                              writes, set AWS_CONDITIONAL_PUT=disabled";
                return Err(Fault::Request(reason.into()).at(self.url_of(key)));
            }
            // S3 answers 409 while another request for the key is in flight. The client does not
            // repeat a conditional write that got no answer.
            let is_transient =
                says("already exists") || says("HTTP error") || matches!(fault, Fault::Timeout(_));
            if !is_transient
                || began.elapsed() / 2 > self.0.client.timeout
                || pauses.next().is_none()
            {
                return Err(fault.at(self.url_of(key)));
            }
        }
        self.adopt(key);
        self.restrict_to_dir(key)
    }

    /// Makes an object of a directory bucket no more open than its directory.
    fn restrict_to_dir(&self, key: &str) -> Result<()> {
        let Some(path) = self.local_path(key) else { return Ok(()) };
        let dir = path.parent().and_then(|dir| dir.metadata().ok());
        restrict(&path, dir.map_or(FileAccess::PRIVATE, |dir| FileAccess::with_mode(dir.mode())))
    }

    /// Creates a prefix of a directory bucket for the owner of its parent.
    pub(crate) fn create_dir(&self, key: &str) -> Result<()> {
        let Some(dir) = self.local_path(key).filter(|it| !it.is_dir()) else { return Ok(()) };
        self.check_mount()?;
        create_dir_all(&dir)
            .map_err(|it| TieredError::io("write to", &dir)(std::io::Error::other(it)))
    }

    /// Gives an object that root has written to the owner of its directory, whose backups follow.
    pub(crate) fn adopt(&self, key: &str) {
        if let Some(path) = self.local_path(key)
            && path.symlink_metadata().is_ok_and(|it| it.uid() == 0 && it.nlink() == 1)
            && let Some(Ok(dir)) = path.parent().map(std::path::Path::metadata)
            && dir.uid() != 0
        {
            // Some mounts have fixed owners.
            drop(lchown(path, Some(dir.uid()), Some(dir.gid())));
        }
    }

    pub(crate) fn set_lease(&self, holder: &Arc<Holder>) {
        *self.0.lease.lock() = Arc::downgrade(holder);
    }

    /// Fails if the caller has taken a lease, and has lost it.
    pub(crate) fn check_lease(&self) -> Result<()> {
        let holder = self.0.lease.lock().upgrade();
        holder.map_or(Ok(()), |it| it.check())
    }

    /// Deletes an object, unless the caller has lost its lease.
    pub(crate) fn delete_leased(&self, key: &str) -> Result<()> {
        self.check_lease().and_then(|()| self.delete_object(key))
    }

    /// Writes or replaces an object atomically.
    pub(crate) fn put_object(&self, key: &str, bytes: impl Into<Bytes>) -> Result<()> {
        let put = self.put_with(key, bytes.into(), PutMode::Overwrite);
        put.map_err(|fault| fault.at(self.url_of(key)))?;
        self.restrict_to_dir(key)
    }

    fn put_with(&self, key: &str, bytes: Bytes, mode: PutMode) -> Result<(), Fault> {
        let path = self.path_of(key);
        let put = self.spawn(|client| async move {
            client.call(client.store.put_opts(&path, bytes.into(), mode.into())).await.map(drop)
        });
        put.wait()
    }

    /// Returns the path of an object or prefix in a directory bucket.
    pub(crate) fn local_path(&self, key: &str) -> Option<std::path::PathBuf> {
        Some(self.0.directory.as_ref()?.join(self.path_of(key).as_ref()))
    }

    pub(crate) fn delete_object(&self, key: &str) -> Result<()> {
        let path = self.path_of(key);
        let delete =
            self.spawn(|client| async move { client.call(client.store.delete(&path)).await });
        delete.wait().map_err(|fault| fault.at(self.url_of(key)))
    }

    fn path_of(&self, key: &str) -> Path {
        self.path(&format!("{}{key}", self.0.key_prefix))
    }
}
