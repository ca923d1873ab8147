//! Uploads and deletes the objects of a segment.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_segment::ownership::FileAccess;
use bytes::{Bytes, BytesMut};
use object_store::{MultipartUpload, ObjectStoreExt, PutPayload};

use alluvium_record_format::Offset;

use super::client::unblock;
use super::{Bucket, Task};
use crate::error::Fault;
use crate::manifest::MAX_MANIFEST_BYTES;
use crate::{
    Catalog, Manifest, ObjectKind, RemoteSegment, Result, SegmentIndexes, SegmentKey, SegmentState,
    TieredError,
};

/// The smallest part that S3 accepts.
const PART_BYTES: u32 = 5 << 20;
const CONCURRENT_PARTS: usize = 6;
/// The address space of a part's buffer; only the used pages are resident. From this size on, glibc
/// unmaps a freed buffer. A smaller one would stay in the arena of every thread that has uploaded.
const PART_CAPACITY: usize = 32 << 20;

type Upload = Arc<tokio::sync::Mutex<Box<dyn MultipartUpload>>>;

impl Bucket {
    /// Uploads the first `segment.size_bytes` of `log` and the indexes, and then the manifest.
    ///
    /// In a directory bucket, the objects are no more open than `log`.
    /// Buffers at most 30 MiB of `log`. Calls `progress` with the size of each finished part.
    ///
    /// # Errors
    ///
    /// Returns `Corrupt` if the indexes do not fit the segment, `Io` if `log` cannot be read,
    /// `Unavailable` if a directory is unmounted, or the error of a request. Objects that were
    /// already written remain.
    pub fn upload(
        &self,
        segment: &RemoteSegment,
        log: &File,
        indexes: &SegmentIndexes,
        progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        // The brokers that share a bucket can be different users, so its owner and group stay.
        let metadata = log.metadata();
        let metadata =
            metadata.map_err(TieredError::io("stat", local_name(&segment.key).as_ref()))?;
        let access = FileAccess::with_mode(metadata.mode());
        self.upload_missing(segment, log, indexes, access, &|_| false, progress)?;
        let Some(root) = &self.0.directory else { return Ok(()) };
        let paths = ObjectKind::ALL.map(|it| root.join(self.location(&segment.key, it).as_ref()));
        paths.iter().try_for_each(|path| restrict(path, access))
    }

    /// Like [`upload`](Self::upload), without the objects that `is_stored` accepts. The caller must
    /// [`restrict`] the objects of a directory bucket.
    #[expect(clippy::too_many_arguments, reason = "those of `upload`, and two for a backup")]
    pub(crate) fn upload_missing(
        &self,
        segment: &RemoteSegment,
        log: &File,
        indexes: &SegmentIndexes,
        access: FileAccess,
        is_stored: &dyn Fn(ObjectKind) -> bool,
        progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let (key, manifest) = (&segment.key, Manifest::encode(segment, indexes));
        // Never store what a read would refuse.
        let checked = indexes
            .check(segment, segment.indexes_crc)
            .and(Manifest::parse(key, manifest.as_bytes()));
        checked.map_err(|fault| fault.at(local_name(key)))?;
        self.evict(key);
        let put = |kind, payload| (kind, (!is_stored(kind)).then(|| self.put(key, kind, payload)));
        let wait = |(kind, task): (_, Option<Task<()>>)| {
            task.map_or(Ok(()), |it| it.wait().map_err(self.write_failed(key, kind)))
        };
        self.while_mounted(key, || {
            self.prepare_partition_dir(key, access)?;
            let indexes = put(ObjectKind::Indexes, indexes.parts().cloned().collect());
            let sent = if is_stored(ObjectKind::Log) {
                Ok(())
            } else {
                self.upload_log(segment, log, progress)
            };
            // Wait even after a failure, so that no object appears after the cleanup.
            sent.and(wait(indexes))?;
            wait(put(ObjectKind::Manifest, manifest.into()))
        })
    }

    /// Records in a segment's manifest that the log starts at `offset`, inside that segment.
    pub(crate) fn set_log_start(&self, key: &SegmentKey, offset: Offset) -> Result<()> {
        let kind = ObjectKind::Manifest;
        let path = self.location(key, kind);
        let file = self.0.directory.as_ref().map(|root| root.join(path.as_ref()));
        let get = self.spawn(|client| async move { client.get(&path, MAX_MANIFEST_BYTES).await });
        let old = get.wait().map_err(self.blame(key, kind))?;
        let new = Manifest::with_log_start(key, &old, offset).map_err(self.blame(key, kind))?;
        let Some(new) = new else { return Ok(()) };
        let access = file.as_ref().and_then(|it| it.metadata().ok()).map(|it| FileAccess::of(&it));
        self.while_mounted(key, || {
            self.put(key, kind, new.into()).wait().map_err(self.write_failed(key, kind))
        })?;
        self.evict(key);
        file.zip(access).map_or(Ok(()), |(file, access)| restrict(&file, access))
    }

    /// Creates the directory of an upload, and restricts it to `access`.
    ///
    /// The object store creates files and directories with the umask alone, so only this directory
    /// protects an object until it is restricted.
    fn prepare_partition_dir(&self, key: &SegmentKey, access: FileAccess) -> Result<()> {
        let Some(root) = &self.0.directory else { return Ok(()) };
        self.create_partition_dir(key)?;
        restrict(&root.join(self.partition_dir(key)), access)
    }

    fn upload_log(
        &self,
        segment: &RemoteSegment,
        log: &File,
        progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let (key, failed) = (&segment.key, self.write_failed(&segment.key, ObjectKind::Log));
        if segment.size_bytes <= PART_BYTES {
            let bytes = read_part(segment, log, 0, None)?;
            self.put(key, ObjectKind::Log, bytes.into()).wait().map_err(failed)?;
            progress(segment.size_bytes.into());
            return Ok(());
        }
        let path = self.location(key, ObjectKind::Log);
        let begun = self.spawn(|client| async move {
            Ok(Upload::new(client.call(client.store.put_multipart(&path)).await?.into()))
        });
        let upload = begun.wait().map_err(&failed)?;
        let sent = self.upload_parts(&upload, segment, log, progress);
        let is_sent = sent.is_ok();
        let ended = self.spawn(|client| async move {
            let mut upload = upload.lock().await;
            let result =
                if is_sent { client.call(upload.complete()).await.map(drop) } else { Ok(()) };
            if !is_sent || result.is_err() {
                // The first error is the one to report.
                drop(client.call(upload.abort()).await);
            }
            result
        });
        sent.and(ended.wait().map_err(failed))
    }

    fn upload_parts(
        &self,
        upload: &Upload,
        segment: &RemoteSegment,
        log: &File,
        progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let failed = self.write_failed(&segment.key, ObjectKind::Log);
        let mut finish = |(task, bytes): (Task<()>, Bytes)| -> Result<Bytes> {
            task.wait().map_err(&failed)?;
            progress(bytes.len() as u64);
            Ok(bytes)
        };
        let mut parts = VecDeque::<(Task<()>, Bytes)>::new();
        for position in (0..segment.size_bytes).step_by(PART_BYTES as usize) {
            let is_full = parts.len() == CONCURRENT_PARTS;
            let is_done = parts.front_mut().is_some_and(|(task, _)| task.peek().is_some());
            let oldest = if is_full || is_done { parts.pop_front() } else { None };
            let bytes = read_part(segment, log, position, oldest.map(&mut finish).transpose()?)?;
            // Parts are numbered in call order, so this must not move into the task.
            let mut upload = upload.try_lock().map_err(|_unshared| TieredError::Closed)?;
            let part = upload.put_part(bytes.clone().into());
            parts.push_back((self.spawn(|client| async move { client.call(part).await }), bytes));
        }
        parts.into_iter().try_for_each(|part| finish(part).map(drop))
    }

    fn put(&self, key: &SegmentKey, kind: ObjectKind, payload: PutPayload) -> Task<()> {
        let path = self.location(key, kind);
        self.spawn(
            |client| async move { client.call(client.store.put(&path, payload)).await.map(drop) },
        )
    }

    fn write_failed(&self, key: &SegmentKey, kind: ObjectKind) -> impl Fn(Fault) -> TieredError {
        move |fault| {
            self.blame(key, kind)(match fault {
                Fault::Missing => Fault::Request("not found; check that the bucket exists".into()),
                fault => fault,
            })
        }
    }

    /// Deletes every segment that `catalog` records, after its partition has been deleted.
    ///
    /// # Errors
    ///
    /// Returns `Unavailable` if the bucket is unmounted or missing, or the first error of a request
    /// or of the catalog. Another call resumes.
    pub fn delete_all(&self, catalog: &dyn Catalog) -> Result<()> {
        let segments = catalog.segments()?;
        self.expect_segments(&segments);
        segments.iter().try_for_each(|segment| {
            let event_timestamp = SystemClock.now();
            self.delete_recorded(catalog, RemoteSegment { event_timestamp, ..(**segment).clone() })
        })
    }

    /// Records the start of a deletion, deletes the objects, and records its end.
    pub(crate) fn delete_recorded(
        &self,
        catalog: &dyn Catalog,
        mut segment: RemoteSegment,
    ) -> Result<()> {
        self.check_mount()?;
        if segment.state == SegmentState::CopyStarted {
            self.create_partition_dir(&segment.key)?;
        }
        if segment.state != SegmentState::DeleteStarted {
            segment.state = SegmentState::DeleteStarted;
            catalog.record(&segment)?;
        }
        self.delete(&segment.key)?;
        segment.state = SegmentState::DeleteFinished;
        catalog.record(&segment)
    }

    /// Deletes whichever objects of a segment exist. Fails unless the bucket is available.
    pub(crate) fn delete(&self, key: &SegmentKey) -> Result<()> {
        self.evict(key);
        for kind in ObjectKind::ALL {
            let path = self.location(key, kind);
            // A process killed during an upload to a directory leaves this staging file.
            let staged = self.0.directory.as_ref().map(|root| root.join(format!("{path}#1")));
            let deleted = self.spawn(|client| async move {
                if let Some(staged) = staged {
                    client.call(unblock(move || remove_staged(&staged))).await?;
                }
                client.call(client.store.delete(&path)).await
            });
            match deleted.wait() {
                Err(Fault::Missing) => self.check_exists()?,
                result => result.map_err(self.blame(key, kind))?,
            }
        }
        Ok(())
    }
}

/// Restricts an object or a directory of a directory bucket, unless it has been deleted.
pub(crate) fn restrict(path: &Path, access: FileAccess) -> Result<()> {
    match File::open(path).and_then(|file| access.restrict(&file)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(TieredError::io("set the permissions of", path)),
    }
}

fn remove_staged(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Reads the part at `position`, into the buffer of a finished part if possible.
fn read_part(
    segment: &RemoteSegment,
    log: &File,
    position: u32,
    spare: Option<Bytes>,
) -> Result<Bytes> {
    let len = PART_BYTES.min(segment.size_bytes - position) as usize;
    let spare = spare.and_then(|bytes| bytes.try_into_mut().ok());
    let mut buffer = spare.unwrap_or_else(|| BytesMut::with_capacity(PART_CAPACITY));
    buffer.resize(len, 0);
    let read = log.read_exact_at(&mut buffer, position.into());
    read.map_err(TieredError::io("read", local_name(&segment.key).as_ref()))?;
    Ok(buffer.freeze())
}

fn local_name(SegmentKey { partition, start_offset, .. }: &SegmentKey) -> String {
    format!("local segment {start_offset} of {}-{}", partition.topic, partition.partition)
}
