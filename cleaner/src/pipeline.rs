//! Shares the codec work of a segment scan with a second thread.
//!
//! Consecutive batches are collected into a chunk. The cleaner thread processes the chunk from
//! the front while the codec thread prepares batches from the back, until they meet. The codec
//! thread does no I/O and reports no errors: the cleaner thread processes any batch that it
//! declines. Output and errors are therefore the same as with one thread.

use std::ops::{ControlFlow, Range};
use std::{iter, panic, thread};

use alluvium_record_format::{Batch, Codec, Entry, Position};
use alluvium_segment::BatchWalker;
use parking_lot::Mutex;

use crate::error::CleanError;

/// The maximum size of a chunk: several milliseconds of work, which amortizes spawning a thread.
const CHUNK_BYTES: usize = 1 << 20;

/// The total size of prepared batches at which the codec thread stops.
const PREPARED_BYTES: usize = 4 << 20;

/// Whether the scan continues.
type Flow = Result<ControlFlow<()>, CleanError>;

/// Calls `visit` for each entry in order, with the result of `prepare` if the codec thread got to
/// the entry first. Without `prepare`, nothing is copied and no thread is spawned.
pub(crate) fn scan(
    walker: &mut BatchWalker,
    mut prepare: Option<impl FnMut(&Batch<'_>) -> Option<Vec<u8>> + Send>,
    mut visit: impl FnMut(&Entry<'_>, Option<&[u8]>) -> Flow,
) -> Result<(), CleanError> {
    let path = walker.path().to_owned();
    let mut chunk = Chunk::default();
    loop {
        // A read error is reported only after the batches before it are processed.
        let next = walker.next_entry();
        if let Some(prepare) = &mut prepare {
            if matches!(&next, Ok(Some(Entry::Batch(batch))) if chunk.try_push(batch)) {
                continue;
            }
            let parse = |(at, range): (_, Range<usize>)| {
                Batch::parse(&chunk.bytes[range], at)
                    .map_err(|source| CleanError::Corrupt { path: path.clone(), source })
            };
            let batches = chunk.batches.drain(..).map(parse).collect::<Result<Vec<_>, _>>()?;
            if share(&batches, prepare, &mut visit)?.is_break() {
                return Ok(());
            }
            chunk.bytes.clear();
        }
        let Some(entry) = next.map_err(CleanError::segment)? else { return Ok(()) };
        if visit(&entry, None)?.is_break() {
            return Ok(());
        }
    }
}

/// Copies of consecutive batches, of which the first is compressed.
#[derive(Default)]
struct Chunk {
    bytes: Vec<u8>,
    /// The file position of each batch and its range in `bytes`.
    batches: Vec<(Position, Range<usize>)>,
}

impl Chunk {
    /// Adds a batch, or returns `false` if it does not fit or cannot start a chunk.
    fn try_push(&mut self, batch: &Batch<'_>) -> bool {
        let range = self.bytes.len()..self.bytes.len() + batch.bytes().len();
        if range.end > CHUNK_BYTES || (self.batches.is_empty() && !is_compressed_data(batch)) {
            return false;
        }
        self.bytes.extend_from_slice(batch.bytes());
        self.batches.push((batch.position(), range));
        true
    }
}

fn is_compressed_data(batch: &Batch<'_>) -> bool {
    let (attributes, count) = (batch.header().attributes(), batch.header().record_count());
    attributes.codec() != Some(Codec::None) && !attributes.is_control() && count > 0
}

/// Visits `batches` in order while the codec thread prepares them in reverse order.
fn share(
    batches: &[Batch<'_>],
    prepare: &mut (impl FnMut(&Batch<'_>) -> Option<Vec<u8>> + Send),
    visit: &mut impl FnMut(&Entry<'_>, Option<&[u8]>) -> Flow,
) -> Flow {
    let Some((last, others)) = batches.split_last() else { return Ok(ControlFlow::Continue(())) };
    // The last batch is reserved for the codec thread, so both paths run under any scheduling.
    let unclaimed = Mutex::new(others.iter());
    let prepare_from_back = || {
        let (mut prepared, mut total_bytes) = (Vec::new(), 0);
        for batch in iter::once(last).chain(iter::from_fn(|| unclaimed.lock().next_back())) {
            let bytes = if is_compressed_data(batch) { prepare(batch) } else { None };
            total_bytes += bytes.as_ref().map_or(0, Vec::len);
            prepared.push((batch, bytes));
            if total_bytes >= PREPARED_BYTES {
                break;
            }
        }
        prepared
    };
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("cleaner-codec".into());
        let spawned = builder.spawn_scoped(scope, prepare_from_back);
        let front = iter::from_fn(|| unclaimed.lock().next()).map(|batch| (batch, None));
        let back = iter::once_with(|| match spawned {
            Ok(thread) => thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload)),
            Err(error) => {
                tracing::debug!(%error, "failed to spawn the codec thread; continuing without it");
                vec![(last, None)]
            }
        });
        for (batch, bytes) in front.chain(back.flat_map(|prepared| prepared.into_iter().rev())) {
            let flow = visit(&Entry::Batch(*batch), bytes.as_deref());
            if !matches!(flow, Ok(ControlFlow::Continue(()))) {
                // Leaves no work for the codec thread.
                *unclaimed.lock() = [].iter();
                return flow;
            }
        }
        Ok(ControlFlow::Continue(()))
    })
}
