//! Response assembly from encoded bytes and log slices.

use alluvium_zerocopy_net::{FileSlice, Response};
use bytes::{BufMut, BytesMut};

use super::Header;

/// A complete response, including its length prefix and header.
#[derive(Debug)]
pub(crate) struct Reply(pub(crate) Response);

/// Builds a response. Slices are sent from the page cache without copying.
#[derive(Debug)]
pub(crate) struct ReplyBuilder {
    /// Bytes since the last slice.
    pub(crate) bytes: BytesMut,
    parts: Vec<(BytesMut, FileSlice)>,
    len: usize,
}

impl ReplyBuilder {
    /// Starts a response to the request with this header.
    pub(crate) fn new(header: &Header, version: i16) -> Self {
        let mut bytes = BytesMut::with_capacity(128);
        bytes.put_i32(0); // length prefix, set by `finish`
        bytes.put_i32(header.correlation_id);
        if header.key.response_header_version(version) >= 1 {
            bytes.put_u8(0); // no tagged fields
        }
        Self { bytes, parts: Vec::new(), len: 0 }
    }

    /// Appends a log slice.
    pub(crate) fn slice(&mut self, slice: FileSlice) {
        let before = self.bytes.split();
        self.len += before.len() + usize::try_from(slice.len()).unwrap_or(usize::MAX);
        self.parts.push((before, slice));
    }

    /// Returns the bytes of a response that has no slices.
    pub(crate) fn into_frame(mut self) -> BytesMut {
        debug_assert!(self.parts.is_empty());
        self.write_length();
        self.bytes
    }

    fn write_length(&mut self) {
        let len = self.len.saturating_add(self.bytes.len()).saturating_sub(LENGTH_LEN);
        let len = i32::try_from(len).unwrap_or(i32::MAX).to_be_bytes();
        let first = self.parts.first_mut().map_or(&mut self.bytes, |(bytes, _)| bytes);
        if let Some(prefix) = first.first_chunk_mut::<LENGTH_LEN>() {
            *prefix = len;
        }
    }

    /// Fills in the length prefix and returns the response.
    pub(crate) fn finish(mut self) -> Reply {
        self.write_length();
        let mut response = Response::new();
        for (bytes, slice) in self.parts {
            response.push_shared(bytes);
            response.push_slice(slice);
        }
        response.push_shared(self.bytes);
        Reply(response)
    }
}

const LENGTH_LEN: usize = 4;
