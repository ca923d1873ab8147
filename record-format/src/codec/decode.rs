//! Incremental decompression of one payload.

use alloc::vec::Vec;
use core::fmt;

use super::decompress::Contexts;
#[cfg(feature = "gzip")]
use super::gzip;
#[cfg(feature = "lz4")]
use super::lz4;
#[cfg(feature = "snappy")]
use super::snappy;
#[cfg(feature = "zstd")]
use super::zstd;
use crate::{Codec, CorruptKind};

/// A streaming decompressor for one payload.
///
/// Created by [`Decompressor::decoder`](crate::Decompressor::decoder). In addition to the caller's
/// buffer, it needs:
///
/// | Codec | Memory |
/// |---|---|
/// | gzip | 32 KiB |
/// | snappy | one chunk, at most 22 times its compressed size |
/// | lz4 | one block, at most 4 MiB |
/// | zstd | the window, at most 128 MiB |
pub struct Decoder<'s> {
    codec: Codec,
    source: Source<'s>,
}

impl<'s> Decoder<'s> {
    /// Starts decompressing `input`.
    pub(crate) fn open(
        contexts: &'s mut Contexts,
        codec: Codec,
        input: &'s [u8],
        framing: Framing,
    ) -> Result<Self, CorruptKind> {
        let source = Source::open(contexts, codec, input, framing);
        Ok(Self { codec, source: source.map_err(|error| error.kind(codec, usize::MAX))? })
    }

    /// Appends the next decompressed chunk to `out` and returns its length, or 0 at the end.
    ///
    /// Fills the spare capacity of `out`, growing it by at least 16 KiB if it is full. An lz4 or
    /// snappy block is always appended whole.
    ///
    /// # Errors
    ///
    /// Returns [`CorruptKind::Compressed`] if the stream is malformed or truncated. Chunks already
    /// returned are unaffected.
    pub fn pull(&mut self, out: &mut Vec<u8>) -> Result<usize, CorruptKind> {
        self.source.pull(out, usize::MAX).map_err(|error| error.kind(self.codec, usize::MAX))
    }
}

impl fmt::Debug for Decoder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder").field("codec", &self.codec).finish_non_exhaustive()
    }
}

/// The framing rules to apply, which depend on the magic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Batches of magic 2 and messages of magic 1.
    Current,
    /// Messages of magic 0, whose LZ4 frame header checksum is not verified.
    Magic0,
}

/// A decompression failure, before the codec and limit are attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecodeError {
    /// The stream is malformed or truncated.
    #[cfg_attr(
        not(any(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd")),
        expect(dead_code, reason = "no codec is compiled in")
    )]
    Malformed,
    /// The next chunk would exceed the output limit.
    TooLong,
    /// The codec's Cargo feature is disabled.
    #[cfg_attr(
        all(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd"),
        expect(dead_code, reason = "every codec is compiled in")
    )]
    Disabled,
}

impl DecodeError {
    pub(crate) const fn kind(self, codec: Codec, limit: usize) -> CorruptKind {
        match self {
            Self::Malformed => CorruptKind::Compressed { codec },
            Self::TooLong => CorruptKind::OutputLimit { limit },
            Self::Disabled => CorruptKind::CodecDisabled { codec },
        }
    }
}

/// Dispatches to the reader of each codec.
pub(crate) enum Source<'s> {
    None(&'s [u8]),
    #[cfg(feature = "gzip")]
    Gzip(gzip::Reader<'s>),
    #[cfg(feature = "snappy")]
    Snappy(snappy::Reader<'s>),
    #[cfg(feature = "lz4")]
    Lz4(lz4::Reader<'s>),
    #[cfg(feature = "zstd")]
    Zstd(zstd::Reader<'s>),
}

impl<'s> Source<'s> {
    pub(crate) fn open(
        contexts: &'s mut Contexts,
        codec: Codec,
        input: &'s [u8],
        framing: Framing,
    ) -> Result<Self, DecodeError> {
        let _ = (&contexts, framing); // not every codec needs them
        match codec {
            Codec::None => Ok(Self::None(input)),
            #[cfg(feature = "gzip")]
            Codec::Gzip => gzip::Reader::open(contexts.gzip(), input).map(Self::Gzip),
            #[cfg(feature = "snappy")]
            Codec::Snappy => snappy::Reader::open(input).map(Self::Snappy),
            #[cfg(feature = "lz4")]
            Codec::Lz4 => lz4::Reader::open(contexts.block(), input, framing).map(Self::Lz4),
            #[cfg(feature = "zstd")]
            Codec::Zstd => zstd::Reader::open(contexts.zstd()?, input).map(Self::Zstd),
            #[cfg(not(all(
                feature = "gzip",
                feature = "snappy",
                feature = "lz4",
                feature = "zstd"
            )))]
            _ => Err(DecodeError::Disabled),
        }
    }

    /// Appends the next chunk and returns its length, or 0 at the end.
    ///
    /// `room` limits allocation. A larger chunk either fails with `TooLong` or is returned in part,
    /// so the caller must check whether the length exceeds `room`.
    pub(crate) fn pull(&mut self, out: &mut Vec<u8>, room: usize) -> Result<usize, DecodeError> {
        match self {
            Self::None(rest) => {
                let piece = core::mem::take(rest);
                if piece.len() > room {
                    return Err(DecodeError::TooLong);
                }
                out.extend_from_slice(piece);
                Ok(piece.len())
            }
            #[cfg(feature = "gzip")]
            Self::Gzip(reader) => reader.pull(out, room),
            #[cfg(feature = "snappy")]
            Self::Snappy(reader) => reader.pull(out, room),
            #[cfg(feature = "lz4")]
            Self::Lz4(reader) => reader.pull(out, room),
            #[cfg(feature = "zstd")]
            Self::Zstd(reader) => reader.pull(out, room),
        }
    }
}

/// Ensures that `out` has `need` spare bytes. Doubles its size where `room` allows.
#[cfg(any(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd"))]
pub(crate) fn reserve(out: &mut Vec<u8>, need: usize, room: usize) {
    if out.capacity().saturating_sub(out.len()) < need {
        out.reserve_exact(out.len().max(MIN_GROWTH).min(room).max(need));
    }
}

/// Minimum growth of the output buffer, where the limit allows.
#[cfg(any(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd"))]
const MIN_GROWTH: usize = 16 << 10;
