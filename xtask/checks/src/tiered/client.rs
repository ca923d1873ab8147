//! A minimal Kafka client for partition `t-0`, whose batches are a function of their offset.

use std::io::Write;
use std::ops::Range;

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Timestamp};
use anyhow::{Context, Result, ensure};
use xtask_rig::wait::eventually;
use xtask_rig::wire::{connect, read_frame, request};

/// An array of one topic.
const TOPIC: &[u8] = b"\0\0\0\x01\0\x01t";
/// An array of one partition.
const PARTITION: &[u8] = &[0, 0, 0, 1, 0, 0, 0, 0];
const TIMEOUT_MS: [u8; 4] = 30_000_i32.to_be_bytes();
/// The replica ID of a consumer.
const CONSUMER: [u8; 4] = [0xff; 4];

/// Writes and checks batches of one record, 10 ms apart. It never retries after an error code.
pub(super) struct Client {
    pub(super) address: String,
    pub(super) value_bytes: usize,
    /// The offset after the last acknowledged record.
    pub(super) end: i64,
}

impl Client {
    /// Creates the topic. `configs` has `KEY=VALUE` pairs separated by spaces.
    pub(super) fn create(&self, configs: &str) -> Result<()> {
        let mut pairs = u32::try_from(configs.matches('=').count())?.to_be_bytes().to_vec();
        for text in configs.split_whitespace().flat_map(|pair| pair.split('=')) {
            pairs.extend(u16::try_from(text.len())?.to_be_bytes().into_iter().chain(text.bytes()));
        }
        // One partition, one replica and no assignment.
        let layout = [0, 0, 0, 1, 0, 1, 0, 0, 0, 0];
        self.call(&request(19, 2, &[TOPIC, &layout, &pairs, &TIMEOUT_MS, &[0]])?, 4).map(drop)
    }

    pub(super) fn append(&mut self, count: i64) -> Result<()> {
        for _ in 0..count {
            let batch = self.batch(self.end)?;
            let size = u32::try_from(batch.len())?.to_be_bytes();
            // No transactional ID, and `acks=all`.
            let fields = [&[0xff; 4], &TIMEOUT_MS, TOPIC, PARTITION, &size, &batch];
            let response = self.call(&request(0, 7, &fields)?, PARTITION.len())?;
            ensure!(response.starts_with(&self.end.to_be_bytes()), "{} is not next", self.end);
            self.end += 1;
        }
        Ok(())
    }

    /// Fetches the offsets and compares their batches.
    pub(super) fn read(&self, offsets: Range<i64>) -> Result<()> {
        let (mut next, max) = (offsets.start, (1_i32 << 20).to_be_bytes());
        // Wait for one byte, and read uncommitted records.
        let options = [&CONSUMER[..], &TIMEOUT_MS, &[0, 0, 0, 1], &max, &[0]].concat();
        while next < offsets.end {
            let (offset, log_start) = (next.to_be_bytes(), [0xff; 8]);
            let fetch = request(1, 6, &[&options, TOPIC, PARTITION, &offset, &log_start, &max])?;
            next = eventually(&format!("offset {next}"), || {
                // The records follow three offsets, an empty array and their size.
                let response = self.call(&fetch, 4 + PARTITION.len());
                let reached = response.and_then(|it| self.compare(&it[32..], next));
                ensure!(reached.as_ref().ok() != Some(&next), "the response is empty");
                Ok(reached)
            })??;
        }
        Ok(())
    }

    /// Returns the result of `ListOffsets`.
    pub(super) fn offset_for(&self, timestamp: i64) -> Result<i64> {
        let list = request(2, 1, &[&CONSUMER, TOPIC, PARTITION, &timestamp.to_be_bytes()])?;
        let response = self.call(&list, PARTITION.len())?;
        Ok(i64::from_be_bytes(*response.last_chunk().context("the response has no offset")?))
    }

    /// Checks that `bytes` holds the batches from `next` on. Returns the offset after them.
    pub(super) fn compare(&self, bytes: &[u8], mut next: i64) -> Result<i64> {
        for found in bytes.chunks_exact(self.batch(0)?.len()) {
            // The broker sets the base offset and the leader epoch.
            ensure!(found.starts_with(&next.to_be_bytes()), "offset {next} is missing");
            ensure!(found[16..] == self.batch(next)?[16..], "the batch at offset {next} differs");
            next += 1;
        }
        Ok(next)
    }

    fn batch(&self, offset: i64) -> Result<Vec<u8>> {
        let value = format!("{offset:16}").repeat(self.value_bytes / 16);
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(0)));
        let time = Timestamp::new(timestamp_of(offset));
        builder.append(&SimpleRecord::new().value(value.as_bytes()).timestamp(time))?;
        Ok(builder.finish()?.to_vec())
    }

    /// Returns the response after its error code, which follows the correlation ID, the topic and
    /// `skip` more bytes.
    fn call(&self, request: &[u8], skip: usize) -> Result<Vec<u8>> {
        let (mut socket, mut response) = (connect(&self.address)?, Vec::new());
        socket.get_mut().write_all(request)?;
        read_frame(&mut socket, &mut response)?;
        let rest = response.get(4 + TOPIC.len() + skip..).and_then(<[u8]>::split_first_chunk);
        let (code, rest) = rest.context("the response is too short")?;
        ensure!(*code == [0, 0], "error code {}", i16::from_be_bytes(*code));
        Ok(rest.to_vec())
    }
}

pub(super) const fn timestamp_of(offset: i64) -> i64 {
    1_700_000_000_000 + 10 * offset
}
