//! Tells a missing object from a bucket that cannot be reached.
//!
//! An unmounted directory looks like an empty bucket. Two facts tell them apart: the identity of
//! the root directory, and the partition directories, which remain when their objects are deleted.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use alluvium_platform::mount;
use alluvium_recovery::replace_file;
use alluvium_segment::{Io, ownership};
use futures_util::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::{Bucket, client};
use crate::error::Fault;
use crate::{ObjectKind, Result, SegmentKey, SegmentSet, SegmentState, TieredError, json};

/// The file of [`Bucket::remember_in`]: `docs/format/remote-segments.md#4-bucket-identity`.
#[derive(Serialize, Deserialize)]
struct IdentityJson {
    partition: String,
    root: Option<String>,
    url: String,
}

/// What is known about the root of a directory bucket.
#[derive(Debug, Default)]
pub(super) struct Mount {
    /// The identity of the root when it last contained one of `partitions`.
    root_id: Option<String>,
    /// The partition directories that uploads have created, relative to the root.
    partitions: BTreeSet<String>,
    /// The partition directories of running uploads, which may create them in a mount point.
    uploading: Vec<String>,
    /// The file that keeps `root_id` and one partition across restarts.
    file: Option<PathBuf>,
    saved_id: Option<String>,
    /// The deepest mount point above the root that was seen before the first upload.
    point: Option<PathBuf>,
}

impl Bucket {
    /// Returns `true` if the bucket is a local directory.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.0.directory.is_some()
    }

    /// Checks that a directory bucket is mounted and readable. Does nothing for other buckets.
    ///
    /// A directory counts as mounted if it is the one that received earlier uploads, or if it
    /// contains a partition directory that they created. Before the first upload, any directory
    /// does, unless it has been unmounted or `/etc/fstab` lists an unmounted point above it.
    ///
    /// # Errors
    ///
    /// Returns `Unavailable` if the check fails.
    pub fn check_available(&self) -> Result<()> {
        self.check_mount()?;
        self.save_mount();
        Ok(())
    }

    /// Declares that `segments` were uploaded to this bucket, so that it is unavailable while it
    /// shows no trace of them. [`TieredLog`](crate::TieredLog) does this for its own catalog.
    pub fn expect_segments(&self, segments: &SegmentSet) {
        // An unfinished upload may not have created its directory.
        let mut uploaded = segments.iter().filter(|it| it.state != SegmentState::CopyStarted);
        if let Some(segment) = uploaded.next().filter(|_| self.is_directory()) {
            self.0.mount.lock().partitions.insert(self.partition_dir(&segment.key));
        }
    }

    /// Keeps the identity of a directory bucket in the local file `path`, so that an unmounted
    /// bucket is recognized after a restart even if no catalog has a segment.
    ///
    /// Ignores a file that describes another URL. The file is written after the first upload.
    ///
    /// # Errors
    ///
    /// Returns `Io` if the file exists and cannot be read.
    pub fn remember_in(&self, path: &Path) -> Result<()> {
        let saved: Option<IdentityJson> = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            // The catalogs identify the bucket too, so an invalid file is only replaced.
            read => json::parse(read.map_err(TieredError::io("read", path))?).ok(),
        };
        let mut mount = self.0.mount.lock();
        mount.file = Some(path.into());
        if let Some(IdentityJson { partition, root: Some(root), url }) = saved
            && url == self.0.name
        {
            mount.root_id = Some(root.clone());
            mount.saved_id = Some(root);
            mount.partitions.insert(partition);
        }
        Ok(())
    }

    /// Checks that the bucket exists, to explain a missing object. Unlike
    /// [`check_available`](Self::check_available), this sends one request to a cloud bucket.
    ///
    /// # Errors
    ///
    /// Returns `Unavailable` if the check fails, or `Closed`.
    pub fn check_exists(&self) -> Result<()> {
        if self.is_directory() {
            return self.check_mount().map(drop);
        }
        // A cloud service reports a missing bucket like a missing object, except in a listing.
        let dir = client::path(self.0.key_prefix.rsplit_once('/').map_or("", |(dir, _)| dir));
        let listed = self.spawn(|client| async move {
            let first = client.store.list(Some(&dir)).take(1).try_collect::<Vec<_>>();
            client.call(first).await.map(drop)
        });
        match listed.wait() {
            Ok(()) => Ok(()),
            // Tiering does not otherwise need the permission to list.
            Err(Fault::Request(reason)) if reason.contains("403 Forbidden") => Ok(()),
            Err(Fault::Closed) => Err(TieredError::Closed),
            Err(fault) => Err(self.unavailable(io::Error::other(fault.at(self.to_string())))),
        }
    }

    /// Checks that a cloud bucket has at least one of the uploaded `segments`. Deleting them from
    /// another bucket would succeed, and leave their objects behind for good.
    ///
    /// Does nothing for a directory, which [`check_available`](Self::check_available) identifies.
    ///
    /// # Errors
    ///
    /// Returns `WrongBucket` if it has none, `Unavailable` if the bucket does not exist, or the
    /// error of a request.
    pub fn check_holds(&self, segments: &SegmentSet) -> Result<()> {
        let uploaded = segments.iter().filter(|it| it.state == SegmentState::CopyFinished);
        let mut missing = None;
        for segment in uploaded.filter(|_| !self.is_directory()) {
            if self.contains(&segment.key)? {
                return Ok(());
            }
            missing = Some(self.object_url(&segment.key, ObjectKind::Log));
        }
        let Some(object) = missing else { return Ok(()) };
        self.check_exists().and(Err(TieredError::WrongBucket { object }))
    }

    /// Runs `upload`, and fails unless a directory bucket was mounted throughout.
    pub(super) fn while_mounted(
        &self,
        key: &SegmentKey,
        upload: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let Some((root, id)) = self.check_mount()? else { return upload() };
        let partition = self.partition_dir(key);
        self.0.mount.lock().uploading.push(partition.clone());
        let uploaded = upload();
        let objects = ObjectKind::ALL.map(|kind| root.join(self.location(key, kind).as_ref()));
        let complete = objects.iter().try_for_each(|path| fs::metadata(path).map(drop));
        let (has_dir, is_same) = (root.join(&partition).is_dir(), root_id(root).map(|it| it == id));
        if matches!(is_same, Ok(false)) {
            remove_strays(root, &objects);
        }
        let mut mount = self.0.mount.lock();
        if let Some(index) = mount.uploading.iter().position(|it| *it == partition) {
            mount.uploading.swap_remove(index);
        }
        if !is_same.map_err(|source| self.unavailable(source))? {
            return Err(self.unavailable(io::Error::other("it was unmounted during an upload")));
        }
        if has_dir {
            mount.root_id = Some(id);
            mount.partitions.insert(partition);
        }
        drop(mount);
        self.save_mount();
        uploaded.and(complete.map_err(|source| self.unavailable(source)))
    }

    /// Durably creates the directory of an upload. Once the deletion of an abandoned one is
    /// recorded, it looks like any other to [`expect_segments`](Self::expect_segments).
    pub(super) fn create_partition_dir(&self, key: &SegmentKey) -> Result<()> {
        let Some(root) = &self.0.directory else { return Ok(()) };
        let dir = root.join(self.partition_dir(key));
        ownership::create_dir_all(&dir).map_err(TieredError::io("create", &dir))
    }

    /// Returns the root of an available directory bucket and its identity.
    pub(super) fn check_mount(&self) -> Result<Option<(&Path, String)>> {
        let Some(root) = &self.0.directory else { return Ok(None) };
        let confirmed = self.0.mount.lock().confirm(root);
        confirmed.map(|id| Some((&**root, id))).map_err(|source| self.unavailable(source))
    }

    /// Writes the root's identity if it has changed. After a failure, the next call tries again.
    fn save_mount(&self) {
        let mount = &mut *self.0.mount.lock();
        if let Some((path, partition)) = mount.file.as_ref().zip(mount.partitions.first())
            && mount.root_id != mount.saved_id
        {
            let json = json::encode(&IdentityJson {
                partition: partition.clone(),
                root: mount.root_id.clone(),
                url: self.0.name.clone(),
            });
            match replace_file(&Io::new(), path, format!("{json}\n").as_bytes()) {
                Ok(()) => mount.saved_id.clone_from(&mount.root_id),
                Err(error) => tracing::debug!(%error, "cannot store the bucket's identity yet"),
            }
        }
    }

    pub(super) fn partition_dir(&self, key: &SegmentKey) -> String {
        let object = self.location(key, ObjectKind::Log);
        object.as_ref().rsplit_once('/').map_or("", |(dir, _)| dir).into()
    }

    fn unavailable(&self, source: io::Error) -> TieredError {
        TieredError::Unavailable { bucket: self.to_string(), source }
    }
}

impl Mount {
    pub(super) fn new(root: Option<&Path>) -> Self {
        Self { point: root.and_then(mount::point_of), ..Self::default() }
    }

    /// Checks the mount tables, which are the only evidence before the first upload.
    fn confirm_unused(&mut self, root: &Path) -> io::Result<()> {
        let now = mount::point_of(root);
        let gone = self.point.clone().filter(|seen| now.as_ref().is_some_and(|it| it < seen));
        if let Some(point) = gone.or_else(|| mount::unmounted_above(root)) {
            return Err(io::Error::other(format!("{} is not mounted", point.display())));
        }
        self.point = now.or(self.point.take());
        Ok(())
    }

    /// Returns the identity of `root` if it is the bucket.
    fn confirm(&mut self, root: &Path) -> io::Result<String> {
        let id = root_id(root)?;
        if self.partitions.is_empty() {
            self.confirm_unused(root)?;
        }
        let Some(expected) = self.partitions.first().filter(|_| self.root_id.as_ref() != Some(&id))
        else {
            return Ok(id);
        };
        // A remount or a copy changes the identity, but keeps the directories.
        for partition in self.partitions.iter().filter(|it| !self.uploading.contains(it)) {
            if root.join(partition).try_exists()? && root_id(root)? == id {
                self.root_id = Some(id.clone());
                return Ok(id);
            }
        }
        Err(io::Error::other(format!(
            "it lacks the directory {expected}; mount the bucket, or create that directory if the \
             bucket was replaced on purpose"
        )))
    }
}

/// Identifies a directory by its inode and birth time. Device numbers can change at a reboot, so
/// they only replace a birth time that the file system does not report.
fn root_id(root: &Path) -> io::Result<String> {
    // The `.` makes the call fail unless `root` is a directory that this user can search.
    let metadata = fs::metadata(root.join("."))?;
    Ok(match metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()) {
        Some(born) => format!("inode {} born {}", metadata.ino(), born.as_nanos()),
        None => format!("inode {} device {}", metadata.ino(), metadata.dev()),
    })
}

/// Removes what an upload wrote to a mount point, so that it is not taken for the bucket.
fn remove_strays(root: &Path, objects: &[PathBuf; 3]) {
    // Most of these do not exist, and a directory with other content must stay.
    for path in objects {
        drop(fs::remove_file(path));
    }
    for dir in objects[0].ancestors().skip(1).take_while(|dir| *dir != root) {
        drop(fs::remove_dir(dir));
    }
}
