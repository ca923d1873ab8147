//! A flush that runs during an index write leaves that write to the next flush.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use alluvium_record_format::{Offset, ProducerId};
use alluvium_segment::{Io, IoCall, IoHook, IoVerdict};
use alluvium_sparse_index::AbortedTxn;

use crate::support::{Fixture, every_batch};

/// The length of the transaction index when its last sync began.
#[derive(Default)]
struct SyncedLen(AtomicU64);

impl IoHook for SyncedLen {
    fn before(&self, call: &IoCall<'_>) -> IoVerdict {
        if let IoCall::Sync { path, .. } = call
            && path.extension().is_some_and(|it| it == "txnindex")
        {
            self.0.store(path.metadata().unwrap().len(), Ordering::SeqCst);
        }
        IoVerdict::Proceed
    }
}

#[test]
fn an_abort_that_is_indexed_during_a_flush_is_synced() {
    for _ in 0..200 {
        let synced = Arc::<SyncedLen>::default();
        let fixture = Fixture::with_io(Io::with_hook(Arc::<SyncedLen>::clone(&synced)));
        let (active, zero) = (fixture.create(0, every_batch()), Offset::new(0));
        let (segment, txn) =
            (active.segment(), AbortedTxn::new(ProducerId::new(7), zero, zero, zero));
        segment.flush().unwrap();
        thread::scope(|scope| {
            let writer = scope.spawn(|| segment.append_aborted(txn).unwrap());
            while !writer.is_finished() {
                segment.flush().unwrap();
            }
        });
        segment.flush().unwrap();
        assert_eq!(synced.0.load(Ordering::SeqCst), 34);
    }
}
