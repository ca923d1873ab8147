//! Identifies one state of a segment file.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

use alluvium_record_format::{Offset, crc32c_append};
use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::ReadAt;

const SAMPLE_BYTES: u16 = 1024;

/// The base offset, size, inode, modification time and outer bytes of a segment file.
///
/// Take it before the file is indexed, so that a concurrent change makes the index stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentStamp(pub(crate) Fields);

#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
pub(crate) struct Fields {
    pub(crate) base: I64,
    pub(crate) size: U64,
    inode: U64,
    seconds: I64,
    nanoseconds: U32,
    sample: U32,
}

impl SegmentStamp {
    /// Reads the stamp of the segment that starts at `base`.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read.
    pub fn of(segment: &File, base: Offset) -> io::Result<Self> {
        let file = segment.metadata()?;
        let len = u16::try_from(file.len()).map_or(SAMPLE_BYTES, |it| it.min(SAMPLE_BYTES));
        let (mut bytes, mut sample) = (vec![0; len.into()], 0);
        for position in [0, file.len() - u64::from(len)] {
            segment.fill_at(&mut bytes, position)?;
            sample = crc32c_append(sample, &bytes);
        }
        Ok(Self(Fields {
            base: base.get().into(),
            size: file.len().into(),
            inode: file.ino().into(),
            seconds: file.mtime().into(),
            nanoseconds: u32::try_from(file.mtime_nsec()).unwrap_or(0).into(),
            sample: sample.into(),
        }))
    }

    /// Returns the stamp of an immutable segment with a unique `id`. It matches no file's stamp.
    #[must_use]
    pub fn of_object(base: Offset, size_bytes: u32, id: [u8; 16]) -> Self {
        Self(Fields {
            base: base.get().into(),
            size: u64::from(size_bytes).into(),
            inode: U64::from_bytes(std::array::from_fn(|it| id[it])),
            seconds: I64::from_bytes(std::array::from_fn(|it| id[8 + it])),
            nanoseconds: u32::MAX.into(),
            sample: 0.into(),
        })
    }
}
