//! A local or remote segment, and its index file.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use alluvium_key_index::{KeyIndexBuilder, ReadAt, SegmentStamp, file_name};
use alluvium_platform::file::disk_space;
use alluvium_segment::platform::Shortage;
use alluvium_segment::{Segment, ownership};

use crate::disk::tiering::uploaded::Uploaded;
use crate::log::OpenLog;
use crate::values::units::{signed, to_offset};

/// An index file is written only if the disk keeps this much free space, and as much as it takes.
const MIN_FREE_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub(super) enum Origin {
    /// A strong reference would keep a closed store locked.
    Local(Weak<Segment>),
    Remote(Arc<Uploaded>),
}

impl PartialEq for Origin {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Local(one), Self::Local(other)) => one.ptr_eq(other),
            (Self::Remote(one), Self::Remote(other)) => one.stamp == other.stamp,
            _ => false,
        }
    }
}

impl Origin {
    pub(super) const fn is_remote(&self) -> bool {
        matches!(self, Self::Remote(_))
    }

    pub(super) fn size_bytes(&self) -> Option<u32> {
        match self {
            Self::Local(segment) => Some(segment.upgrade()?.size_bytes()),
            Self::Remote(segment) => Some(segment.size_bytes),
        }
    }

    pub(super) fn stamp(&self) -> Option<SegmentStamp> {
        match self {
            Self::Local(segment) => {
                let segment = segment.upgrade()?;
                SegmentStamp::of(&*segment.log_file().ok()?, segment.base_offset()).ok()
            }
            Self::Remote(segment) => Some(segment.stamp),
        }
    }

    pub(super) fn batches(&self) -> Option<Arc<dyn ReadAt>> {
        match self {
            Self::Local(segment) => Some(segment.upgrade()?.log_file().ok()?),
            Self::Remote(segment) => Some(Arc::clone(&segment.batches) as _),
        }
    }

    /// Indexes the next batches that end by `position` and below the offset `end`.
    pub(super) fn extend(
        &self,
        builder: &mut KeyIndexBuilder,
        position: u32,
        end: u64,
    ) -> Option<()> {
        match self {
            Self::Local(_) => builder.extend(&*self.batches()?, position, to_offset(end)).ok(),
            Self::Remote(segment) => {
                let batches = segment.prefetch(builder.indexed_bytes()..position).ok()?;
                builder.extend(&batches, position, to_offset(end)).ok()
            }
        }
    }

    /// Opens the index file, if there is one. A shortage says nothing about the file.
    pub(super) fn index_file(&self, log: &OpenLog) -> Result<Option<Arc<File>>, Shortage> {
        let opened = match self {
            Self::Local(segment) => {
                let Some(segment) = segment.upgrade() else { return Ok(None) };
                segment.key_index().map_err(|it| Shortage::of(&it))
            }
            Self::Remote(segment) => {
                let opened = log.raw.dir().io().open(&remote_path(log, segment), false);
                opened.map(Arc::new).map_err(|it| Shortage::of(&it))
            }
        };
        opened.map(Some).or_else(|shortage| shortage.map_or(Ok(None), Err))
    }

    /// Writes the index file, unless that would fill the disk or exceed the log's size cap.
    pub(super) fn write_index(&self, log: &OpenLog, bytes: &[u8]) -> Option<()> {
        let _permit = log.keys.permit_file()?;
        log.raw.hosting().check_open().ok()?;
        let (len, space) = (bytes.len() as u64, disk_space(&log.raw.dir().path()).ok()?);
        if !space.has_room(2 * len + MIN_FREE_BYTES) {
            return None;
        }
        let _room = if log.usage.has_cap() {
            Some(log.usage.grant(&log.raw, signed(len), signed(len)).ok()??)
        } else {
            None
        };
        let written: Result<(), Box<dyn std::error::Error>> = match self {
            Self::Local(segment) => segment.upgrade()?.write_key_index(bytes).map_err(Into::into),
            Self::Remote(segment) => {
                let path = remote_path(log, segment);
                // A file that remains is recognized as stale or corrupt.
                let remove = || drop(fs::remove_file(&path));
                remove();
                let written = ownership::create_new(&path).and_then(|mut it| it.write_all(bytes));
                written.inspect_err(|_| remove()).map_err(Into::into)
            }
        };
        written.inspect_err(|error| tracing::debug!(%error, "cannot write a key index")).ok()
    }
}

/// Names the file after the last offset, because local retention deletes that of the base offset.
pub(super) fn remote_path(log: &OpenLog, segment: &Uploaded) -> PathBuf {
    log.raw.dir().path().join(file_name(to_offset(segment.last)))
}
