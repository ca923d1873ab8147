//! A minimal blocking Kafka client that sends prebuilt batches, and a minimal server for it.

use std::fs::File;
use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::Codec;
use anyhow::{Result, ensure};
use xtask_rig::wait::within;
use xtask_rig::wire::{connect, read_frame, request};

use crate::batches::{BATCH_BYTES, Batches, encode};
use crate::corpus::Corpus;

/// An array of one topic, `bench`.
const TOPIC: &[u8] = b"\0\0\0\x01\0\x05bench";

/// An array of one partition, 0.
const PARTITION: &[u8] = &[0, 0, 0, 1, 0, 0, 0, 0];

/// The position of the error code in a Produce response.
const ERROR_AT: usize = 4 + TOPIC.len() + PARTITION.len();

/// One connection with one request in flight.
pub(super) struct Client {
    socket: BufReader<TcpStream>,
    response: Vec<u8>,
    requests: Vec<Vec<u8>>,
    sent: usize,
    /// The mean size of a produced batch.
    pub(super) batch_mib: f64,
}

impl Client {
    /// Connects, creates the topic and waits until it accepts records.
    pub(super) fn connect(address: &str) -> Result<Self> {
        let batches = current_batches(64, BATCH_BYTES)?;
        let requests = batches.iter().map(produce_request).collect::<Result<_>>()?;
        let (socket, batch_mib) = (connect(address)?, batches.mib() / batches.count());
        let mut client = Self { socket, response: Vec::new(), requests, sent: 0, batch_mib };
        within(Duration::from_mins(1), "the first write", || {
            // Metadata v4 with automatic topic creation.
            client.call(&request(3, 4, &[TOPIC, &[1]])?).and_then(|()| client.produce())
        })?;
        Ok(client)
    }

    /// Produces one batch and waits for its acknowledgement.
    pub(super) fn produce(&mut self) -> Result<()> {
        self.sent += 1;
        self.socket.get_mut().write_all(&self.requests[self.sent % self.requests.len()])?;
        read_frame(&mut self.socket, &mut self.response)?;
        let code = self.response.get(ERROR_AT..ERROR_AT + 2);
        ensure!(code == Some(&[0, 0]), "the broker returned error code {code:?}");
        Ok(())
    }

    fn call(&mut self, request: &[u8]) -> Result<()> {
        self.socket.get_mut().write_all(request)?;
        read_frame(&mut self.socket, &mut self.response)
    }
}

/// Returns `count` uncompressed corpus batches of at most `bytes`, with the current time.
pub(crate) fn current_batches(count: usize, bytes: usize) -> Result<Batches> {
    let (mut corpus, now) = (Corpus::default(), SystemClock.now().get());
    Batches::with(count, Codec::None, |builder| {
        let mut events = corpus.batch(bytes);
        // Retention would delete records with the corpus's timestamps.
        for event in &mut events {
            event.timestamp = now;
        }
        encode(builder, &events)
    })
}

/// Encodes Produce v7 with no transactional ID, `acks=1` and a 30-second timeout.
fn produce_request(batch: &[u8]) -> Result<Vec<u8>> {
    let (timeout, size) = (30_000_i32.to_be_bytes(), u32::try_from(batch.len())?.to_be_bytes());
    request(0, 7, &[&[0xff, 0xff, 0, 1], &timeout, TOPIC, PARTITION, &size, &[0; 8], &batch[8..]])
}

/// Starts the limit: a thread that writes each request to `file` and acknowledges it, until its one
/// client disconnects. Returns its address.
pub(super) fn bare_server(mut file: File) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    thread::spawn(move || -> Result<()> {
        let (mut socket, mut frame) = (listener.accept()?.0, Vec::new());
        socket.set_nodelay(true)?;
        let response = [&[0, 0, 0, 64][..], &[0; 64]].concat();
        loop {
            read_frame(&mut socket, &mut frame)?;
            file.write_all(&frame)?;
            socket.write_all(&response)?;
        }
    });
    Ok(address)
}
