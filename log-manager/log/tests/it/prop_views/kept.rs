//! Everything that a program has obtained, and the results that each must give.

use alluvium_record_format::{BatchSettings, Offset};
use alluvium_segment::{OffsetEntry, Segment, SegmentSlice, TimeEntry};
use alluvium_sparse_index::{OffsetIndexFile, TimeIndexFile};

use crate::batches::{NOW, batch_with};

const BATCH_BYTES: i64 = 69;

/// Returns `count` batches of one record. Each timestamp is `NOW` plus the offset.
pub(super) fn batches(from: Offset, count: i64) -> Vec<u8> {
    let batch = |it: i64| batch_with(BatchSettings::new(it.into()), &[(None, NOW.get() + it)]);
    (from.get()..from.get() + count).map(batch).collect::<Vec<_>>().concat()
}

/// One closure for each kept value, which reads it and checks the result.
#[derive(Default)]
pub(super) struct Kept(Vec<Box<dyn Fn()>>);

impl Kept {
    pub(super) fn check(&self) {
        self.0.iter().for_each(|check| check());
    }

    pub(super) fn add_segment(&mut self, segment: &Segment) {
        let base = segment.base_offset();
        if let Ok(view) = segment.offset_index() {
            self.0.push(Box::new(move || {
                for entry in slots(view.len()).map(|it| view.entry(it).unwrap()) {
                    check_offset(base, entry);
                    assert_eq!(view.lookup_pair(entry.offset).0, Some(entry));
                }
            }));
        }
        if let Ok(view) = segment.time_index() {
            self.0.push(Box::new(move || {
                for entry in slots(view.len()).map(|it| view.entry(it).unwrap()) {
                    check_time(entry);
                    assert_eq!(view.lookup(entry.timestamp), Some(entry));
                }
            }));
        }
        if let Ok(Some(slice)) = segment.read(base, 500, None, true) {
            self.add_slice(slice);
        }
    }

    /// Keeps a slice, which must return its batches or an error.
    pub(super) fn add_slice(&mut self, slice: SegmentSlice) {
        let mut expected = batches(slice.base_offset(), i64::from(slice.len()) / BATCH_BYTES + 1);
        expected.truncate(slice.len() as usize);
        self.0.push(Box::new(move || {
            let mut found = Vec::new();
            assert!(slice.read_to(&mut found).is_err() || found == expected, "{slice:?}");
        }));
    }

    pub(super) fn add_indexes(&mut self, offsets: OffsetIndexFile, times: TimeIndexFile) {
        let base = offsets.base_offset();
        self.0.push(Box::new(move || {
            slots(offsets.len()).for_each(|it| check_offset(base, offsets.entry(it).unwrap()));
            slots(times.len()).for_each(|it| check_time(times.entry(it).unwrap()));
        }));
    }
}

/// Returns the last slot, and at least one in each earlier page.
fn slots(len: usize) -> impl Iterator<Item = usize> {
    (0..len).rev().step_by(300)
}

fn check_offset(base: Offset, entry: OffsetEntry) {
    let expected = (entry.offset.get() - base.get()) * BATCH_BYTES;
    assert!(expected > 0 && i64::from(entry.position.get()) == expected, "{base}: {entry:?}");
}

fn check_time(entry: TimeEntry) {
    assert_eq!(entry.timestamp.get(), NOW.get() + entry.offset.get());
}
