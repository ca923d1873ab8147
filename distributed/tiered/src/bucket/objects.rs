//! Reads and writes small objects that are not part of a segment.

use std::os::unix::fs::{MetadataExt, lchown};
use std::sync::Arc;

use alluvium_log_manager::repair::install::create_dir_all;
use alluvium_log_manager::repair::rechecks;
use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode};

use super::{Bucket, client};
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
    pub(crate) fn create_object(&self, key: &str, text: String) -> Result<()> {
        let (bytes, mut pauses) = (Bytes::from(text), rechecks());
        self.create_dir(key.rsplit_once('/').map_or("", |it| it.0))?;
        while let Err(fault) = self.put_with(key, bytes.clone(), PutMode::Create) {
            let is_conflict = matches!(&fault, Fault::Request(it) if it.contains("already exists"));
            match self.get_object(key, bytes.len() as u64) {
                // The client repeats a request whose answer is lost, and then finds its own object.
                Ok(stored) if stored == bytes && !self.is_directory() => break,
                // S3 answers 409 while another request for the key is in flight.
                Err(TieredError::Missing { .. }) if is_conflict && pauses.next().is_some() => {}
                // The object store needs a hard link for this, which some mounts lack.
                Err(TieredError::Missing { .. }) if self.is_directory() => {
                    self.put_object(key, bytes)?;
                    break;
                }
                _ => return Err(fault.at(self.url_of(key))),
            }
        }
        self.adopt(key);
        Ok(())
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
        put.map_err(|fault| fault.at(self.url_of(key)))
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
        client::path(&format!("{}{key}", self.0.key_prefix))
    }
}
