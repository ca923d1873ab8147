//! The layout of Fetch v4 for one topic, for the client and the servers in this process.

use anyhow::Result;
use xtask_rig::wire::{field, request};

/// The clients' default for `fetch.max.bytes`.
pub(super) const MAX_RESPONSE_BYTES: u32 = 50 << 20;

/// The size of a partition's fields in a response. The last four bytes are the size of its records.
pub(super) const PARTITION_HEAD: usize = 30;

/// The size of a partition in a request.
const WANTED_BYTES: usize = 16;

/// The position of the topic's name in a request.
const TOPIC_AT: usize = 32;

/// One partition of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub(super) partition: u32,
    pub(super) offset: i64,
    pub(super) max_bytes: u32,
}

impl Wanted {
    /// Returns the fields that precede `len` bytes of records.
    pub(super) fn head(&self, len: u32) -> [u8; PARTITION_HEAD] {
        let mut head = [0; PARTITION_HEAD];
        head[..4].copy_from_slice(&self.partition.to_be_bytes());
        head[PARTITION_HEAD - 4..].copy_from_slice(&len.to_be_bytes());
        head
    }
}

/// Encodes an array of one topic, up to its number of partitions.
pub(super) fn topic_head(name: &str, partitions: usize) -> Result<Vec<u8>> {
    let (len, count) = (u16::try_from(name.len())?, u32::try_from(partitions)?);
    Ok([&[0, 0, 0, 1][..], &len.to_be_bytes(), name.as_bytes(), &count.to_be_bytes()].concat())
}

/// Encodes the request of a consumer that reads uncommitted records.
pub(super) fn encode(topic: &str, wait_ms: u32, wanted: &[Wanted]) -> Result<Vec<u8>> {
    let options = [u32::MAX, wait_ms, 1, MAX_RESPONSE_BYTES].map(u32::to_be_bytes).concat();
    let mut body = topic_head(topic, wanted.len())?;
    for it in wanted {
        body.extend(it.partition.to_be_bytes());
        body.extend(it.offset.to_be_bytes());
        body.extend(it.max_bytes.to_be_bytes());
    }
    request(1, 4, &[&options, &[0], &body])
}

/// Returns the start of the response, with room for its size, and the requested partitions.
pub(super) fn decode(frame: &[u8]) -> Result<(Vec<u8>, Vec<Wanted>)> {
    let end = TOPIC_AT + 6 + usize::from(u16::from_be_bytes(field(frame, TOPIC_AT)?));
    let wanted = frame[end..].chunks(WANTED_BYTES).map(|it| {
        Ok(Wanted {
            partition: u32::from_be_bytes(field(it, 0)?),
            offset: i64::from_be_bytes(field(it, 4)?),
            max_bytes: u32::from_be_bytes(field(it, 12)?),
        })
    });
    Ok(([&[0; 12], &frame[TOPIC_AT - 4..end]].concat(), wanted.collect::<Result<_>>()?))
}

/// Sets the size of a response that starts with `head`.
pub(super) fn set_size(head: &mut [u8], partitions: usize, record_bytes: u32) -> Result<()> {
    let size = u32::try_from(head.len() - 4 + partitions * PARTITION_HEAD)? + record_bytes;
    head[..4].copy_from_slice(&size.to_be_bytes());
    Ok(())
}

/// Returns the base offset, the next offset and the size of the batch that starts `bytes`.
pub(super) fn batch_at(bytes: &[u8]) -> Option<(i64, i64, usize)> {
    let base = i64::from_be_bytes(*bytes.first_chunk()?);
    let number = |at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
    Some((base, base + i64::from(number(23)?) + 1, number(8)? as usize + 12))
}
