//! A minimal blocking producer that sends prebuilt `acks=all` requests.

use std::io::{BufReader, Read, Write};

use anyhow::{Result, ensure};
use xtask_rig::wire::{read_frame, request};

use crate::batches::Batches;

/// The size of one partition in a Produce v7 response. Its error code follows its index.
const PARTITION_BYTES: usize = 30;

/// A plaintext or TLS connection.
pub(crate) trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// One connection with one request in flight.
pub(crate) struct Producer {
    socket: BufReader<Box<dyn Stream>>,
    requests: Vec<Vec<u8>>,
    response: Vec<u8>,
    /// The position of the first partition in a response.
    first_at: usize,
    partitions: usize,
}

impl Producer {
    /// Encodes one request per batch that writes it to all `partitions`.
    pub(crate) fn new(
        stream: Box<dyn Stream>,
        topic: &str,
        partitions: &[i32],
        batches: &Batches,
    ) -> Result<Self> {
        let name_size = u16::try_from(topic.len())?.to_be_bytes();
        let count = u32::try_from(partitions.len())?.to_be_bytes();
        let topics = [&[0, 0, 0, 1], &name_size[..], topic.as_bytes(), &count].concat();
        let encode = |batch: &[u8]| {
            let size = u32::try_from(batch.len())?.to_be_bytes();
            let entry = |it: &i32| [&it.to_be_bytes()[..], &size, &[0; 8], &batch[8..]].concat();
            let entries: Vec<_> = partitions.iter().map(entry).collect();
            // No transactional ID, `acks=-1` and a 30-second timeout.
            request(0, 7, &[&[0xff; 4], &30_000_i32.to_be_bytes(), &topics, &entries.concat()])
        };
        Ok(Self {
            socket: BufReader::new(stream),
            requests: batches.iter().map(encode).collect::<Result<_>>()?,
            response: Vec::new(),
            first_at: 4 + topics.len(),
            partitions: partitions.len(),
        })
    }

    /// Sends `count` requests. Fails unless every partition acknowledges each of them.
    pub(crate) fn produce(&mut self, count: u32) -> Result<()> {
        for request in self.requests.iter().cycle().take(count.try_into()?) {
            self.socket.get_mut().write_all(request)?;
            read_frame(&mut self.socket, &mut self.response)?;
            for at in (self.first_at..).step_by(PARTITION_BYTES).take(self.partitions) {
                let code = self.response.get(at + 4..at + 6);
                ensure!(code == Some(&[0, 0]), "the broker returned error code {code:?}");
            }
        }
        Ok(())
    }
}
