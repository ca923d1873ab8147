//! Request framing: length prefix, request header and body.

use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::time::Duration;

use alluvium_log_manager::tasks::Disk;
use bytes::BytesMut;
use kafka_protocol::messages::ApiKey;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;

use super::budget::{Budget, Reservation};
use super::{Disconnect, backpressure, budget};
use crate::wire::Reader;

/// A request frame without its length prefix.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: BytesMut,
    /// The frame's reservation in the memory budget.
    pub(crate) share: Reservation,
}

impl Frame {
    /// Returns the buffer and the reservation to the budget.
    pub(crate) fn release(self, budget: &Budget) {
        budget.recycle(self.bytes);
    }
}

/// Connection timeouts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// Maximum time between requests.
    pub(crate) idle: Duration,
    /// Maximum time to receive one request chunk, or to make progress on a response.
    pub(crate) stall: Duration,
}

/// A request header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    /// The header length, which is the position of the body in the frame.
    pub(crate) len: usize,
}

/// Reads each frame directly into its own buffer. Every method is cancel safe.
///
/// If the client pipelines requests, the last read of a frame also takes the next length prefix,
/// which saves a system call.
#[derive(Debug, Default)]
pub(crate) struct FrameReader {
    /// The bytes of the next length prefix that have already been read.
    ahead: [u8; LENGTH_LEN],
    ahead_len: usize,
    partial: Option<Partial>,
}

/// A frame whose length is known.
#[derive(Debug)]
struct Partial {
    frame: Frame,
    len: usize,
    /// The length up to which the frame may be read.
    granted: usize,
}

/// The result of [`FrameReader::advance`].
#[derive(Debug)]
pub(crate) enum Progress {
    /// A frame, or `None` if the client disconnected between frames.
    Done(Option<Frame>),
    /// The frame cannot continue before [`FrameReader::reserve`].
    NeedsMemory,
}

impl FrameReader {
    /// Reads the next frame, or returns `None` if the client disconnected between frames.
    pub(crate) async fn read<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        budget: &Budget,
        max_bytes: u32,
        timeouts: &Timeouts,
    ) -> Result<Option<Frame>, Disconnect> {
        loop {
            match self.advance(stream, budget, max_bytes, timeouts).await? {
                Progress::Done(frame) => return Ok(frame),
                Progress::NeedsMemory => {
                    self.reserve(budget, timeouts.stall, |_| Vec::new()).await?;
                }
            }
        }
    }

    /// Reads until the frame ends or memory is short.
    ///
    /// Memory is reserved as bytes arrive, not from the declared length. Each chunk has a timeout,
    /// so a slow client cannot hold memory indefinitely.
    pub(crate) async fn advance<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        budget: &Budget,
        max_bytes: u32,
        timeouts: &Timeouts,
    ) -> Result<Progress, Disconnect> {
        let Partial { frame: Frame { bytes, share }, len, granted } = match &mut self.partial {
            Some(partial) => partial,
            None => match self.read_length(stream, timeouts).await? {
                Some(size) => self.partial.insert(Partial::new(size, budget, max_bytes)?),
                None => return Ok(Progress::Done(None)),
            },
        };
        while granted < len {
            bytes.reserve(*granted - bytes.len());
            read_between(stream, bytes, *granted..=*granted, timeouts.stall).await?;
            let next = granted.saturating_mul(2).max(budget::SMALL_STEP).min(*len);
            if !budget.try_grow(share, next) {
                return Ok(Progress::NeedsMemory);
            }
            *granted = next;
        }
        let with_next = len.saturating_add(LENGTH_LEN);
        bytes.reserve(with_next - bytes.len());
        read_between(stream, bytes, *len..=with_next, timeouts.stall).await?;
        let excess = &bytes[*len..];
        self.ahead[..excess.len()].copy_from_slice(excess);
        self.ahead_len = excess.len();
        bytes.truncate(*len);
        Ok(Progress::Done(self.partial.take().map(|it| it.frame)))
    }

    /// Reserves the rest of the frame, after the pending work of the disks that `disks_of`
    /// predicts from its first bytes.
    pub(crate) async fn reserve(
        &mut self,
        budget: &Budget,
        stall: Duration,
        disks_of: impl Fn(&[u8]) -> Vec<Disk>,
    ) -> Result<(), Disconnect> {
        if let Some(Partial { frame, len, granted }) = &mut self.partial {
            let disks = || disks_of(&frame.bytes);
            backpressure::reserve(budget, (&mut frame.share, *len), disks, stall).await?;
            *granted = *len;
        }
        Ok(())
    }

    /// Returns whether a part of the next frame has been read.
    pub(crate) const fn has_begun(&self) -> bool {
        self.ahead_len > 0 || self.partial.is_some()
    }

    /// Reads the rest of the next length prefix.
    async fn read_length<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        timeouts: &Timeouts,
    ) -> Result<Option<i32>, Disconnect> {
        while self.ahead_len < LENGTH_LEN {
            let has_begun = self.ahead_len > 0;
            let limit = if has_begun { timeouts.stall } else { timeouts.idle };
            let read = match timeout(limit, stream.read(&mut self.ahead[self.ahead_len..])).await {
                Ok(Ok(0)) => Err(ErrorKind::UnexpectedEof.into()),
                Ok(read) => read,
                Err(_elapsed) if has_begun => return Err(Disconnect::Stalled),
                Err(_elapsed) => return Err(Disconnect::Idle),
            };
            self.ahead_len += match read {
                // Many TLS clients close without `close_notify`, which is harmless between frames.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof && !has_begun => {
                    return Ok(None);
                }
                read => read.map_err(|source| Disconnect::Socket { source })?,
            };
        }
        self.ahead_len = 0;
        Ok(Some(i32::from_be_bytes(self.ahead)))
    }
}

impl Partial {
    fn new(size: i32, budget: &Budget, max_bytes: u32) -> Result<Self, Disconnect> {
        let len = match u32::try_from(size) {
            Ok(size) if size <= max_bytes => usize::try_from(size).unwrap_or(usize::MAX),
            // The header of a TLS handshake record.
            Ok(size) if size >> 16 == 0x1603 => return Err(Disconnect::UnexpectedTls),
            _ => return Err(Disconnect::FrameSize { size: i64::from(size), max: max_bytes }),
        };
        let mut share = budget.share();
        let bytes = budget.buffer(len.saturating_add(LENGTH_LEN), &mut share);
        Ok(Self { frame: Frame { bytes, share }, len, granted: len.min(budget::SMALL) })
    }
}

/// Reads until the buffer length is within `len`. Each chunk must arrive within `stall`.
async fn read_between<S: AsyncRead + Unpin>(
    stream: &mut S,
    bytes: &mut BytesMut,
    len: RangeInclusive<usize>,
    stall: Duration,
) -> Result<(), Disconnect> {
    let (least, most) = len.into_inner();
    while bytes.len() < least {
        let piece_end = least.min(bytes.len().saturating_add(CHUNK_BYTES));
        let piece = async {
            while bytes.len() < piece_end {
                let room = if piece_end == least { most } else { piece_end } - bytes.len();
                let mut limited = (&mut *stream).take(u64::try_from(room).unwrap_or(u64::MAX));
                let read = limited.read_buf(bytes).await;
                if read.map_err(|source| Disconnect::Socket { source })? == 0 {
                    return Err(Disconnect::Gone);
                }
            }
            Ok(())
        };
        timeout(stall, piece).await.map_err(|_elapsed| Disconnect::Stalled)??;
    }
    Ok(())
}

const LENGTH_LEN: usize = 4;
/// Bytes that must arrive within one stall timeout.
const CHUNK_BYTES: usize = 1 << 20;

impl Header {
    /// Parses a request header and checks that its API version is supported.
    pub(crate) fn parse(
        frame: &[u8],
        supports: fn(ApiKey, i16) -> bool,
    ) -> Result<Self, Disconnect> {
        let mut reader = Reader::new(frame, false);
        let (key, version) = (reader.i16()?, reader.i16()?);
        let correlation_id = reader.i32()?;
        let unsupported = Disconnect::Unsupported { key, version };
        let Ok(key) = ApiKey::try_from(key) else { return Err(unsupported) };
        // Every `ApiVersions` version gets a response, so that clients can negotiate.
        let served = key == ApiKey::ApiVersions || supports(key, version);
        if !served {
            return Err(unsupported);
        }
        reader.string()?;
        if key.request_header_version(version) >= 2 {
            reader = reader.flexible(true);
            reader.tagged_fields()?;
        }
        Ok(Self { key, version, correlation_id, len: reader.at() })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::ReadBuf;

    use super::*;

    async fn read(mut bytes: &[u8]) -> Result<Option<Frame>, Disconnect> {
        let budget = Budget::new(1 << 20);
        let second = Duration::from_secs(1);
        let timeouts = Timeouts { idle: second, stall: second };
        FrameReader::default().read(&mut bytes, &budget, 1 << 20, &timeouts).await
    }

    #[tokio::test]
    async fn complete_frame_is_read() {
        let frame = read(&[0, 0, 0, 2, 7, 8, 9]).await.unwrap().unwrap();
        assert_eq!(&frame.bytes[..], [7, 8]);
        assert!(read(&[]).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn pipelined_frames_are_split() {
        let budget = Budget::new(4 << 20);
        let second = Duration::from_secs(1);
        let timeouts = Timeouts { idle: second, stall: second };
        let mut sent = Vec::new();
        let sizes = [0_usize, 1, 3, 16_500, 70_000, 2 << 20, 5];
        for size in sizes {
            sent.extend(u32::try_from(size).unwrap().to_be_bytes());
            sent.extend((0..size).map(|at| u8::try_from(at % 251).unwrap()));
        }
        // The result must not depend on the read size.
        for read_size in [1, 7, 4096, 100_000, usize::MAX] {
            let mut stream = Pieces { rest: &sent, read_size };
            let mut reader = FrameReader::default();
            for size in sizes {
                let read = reader.read(&mut stream, &budget, 4 << 20, &timeouts).await;
                let frame = read.unwrap().unwrap();
                assert_eq!(frame.bytes.len(), size);
                assert!(
                    frame.bytes.iter().enumerate().all(|(at, byte)| at % 251 == usize::from(*byte))
                );
            }
            assert!(reader.read(&mut stream, &budget, 9, &timeouts).await.unwrap().is_none());
        }
    }

    /// A stream that returns a limited number of bytes per read.
    struct Pieces<'a> {
        rest: &'a [u8],
        read_size: usize,
    }

    impl AsyncRead for Pieces<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
            out: &mut ReadBuf<'_>,
        ) -> Poll<std::io::Result<()>> {
            let len = self.read_size.min(out.remaining()).min(self.rest.len());
            let (piece, rest) = self.rest.split_at(len);
            out.put_slice(piece);
            self.rest = rest;
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn negative_or_oversized_frame_length_is_rejected() {
        for length in [i32::MAX, -1, i32::MIN, (1 << 20) + 1] {
            let refused = read(&length.to_be_bytes()).await.unwrap_err();
            assert!(matches!(refused, Disconnect::FrameSize { .. }), "{length}");
        }
    }

    #[tokio::test]
    async fn truncated_frame_closes_the_connection() {
        assert!(matches!(read(&[0, 0, 0, 9, 1]).await.unwrap_err(), Disconnect::Gone));
        assert!(matches!(read(&[0, 0]).await.unwrap_err(), Disconnect::Socket { .. }));
    }

    #[test]
    fn unknown_api_key_is_rejected() {
        let refused =
            Header::parse(&[0x7f, 0, 0, 0, 0, 0, 0, 1, 0xff, 0xff], |_, _| true).unwrap_err();
        assert!(matches!(refused, Disconnect::Unsupported { key: 0x7f00, version: 0 }));
    }
}
