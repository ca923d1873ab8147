//! Arbitrary calls, also wrong ones: each fails and changes nothing, or matches a list of entries.
#![expect(unsafe_code, reason = "mapping an index needs a `MapPermit`")]

use std::sync::Arc;

use alluvium_sparse_index::{
    AbortedTxn, MapPermit, Offset, OffsetEntry, OffsetIndexFile, Refusal, TimeEntry, TimeIndexFile,
    TransactionIndexFile,
};
use proptest::prelude::*;

const BASE: Offset = Offset::new(10);
const MAX_BYTES: u32 = 96;

/// The call, an offset relative to the last entry, and a position, timestamp or size.
type Call = (u8, i64, u32);

fn calls() -> impl Strategy<Value = Vec<Call>> {
    let step = prop_oneof![9 => -2..3_i64, 1 => Just(1 << 31)];
    let number = prop_oneof![4 => Just(0), 8 => 0..100_u32, 1 => Just(u32::MAX)];
    prop::collection::vec((0..14_u8, step, number), 0..40)
}

macro_rules! model {
    ($name:ident, $index:ident, $append:expr) => {
        fn $name(calls: Vec<Call>) {
            let dir = tempfile::tempdir().unwrap();
            let (path, mut model) = (dir.path().join("index"), Vec::new());
            // SAFETY: one index at a time uses the temporary file.
            let permit = unsafe { MapPermit::new(Arc::new(())) };
            let mut index = $index::create(&path, BASE, MAX_BYTES, &permit).unwrap();
            for (call, step, number) in calls.into_iter().chain([(12, 0, 0), (13, 0, 0)]) {
                let last = index.last_entry().map_or(BASE, |it| it.offset);
                let offset = Offset::new(last.get() + step);
                match call {
                    0..6 => model.extend($append(&index, offset, number)),
                    6 => {
                        index.truncate_to(offset).unwrap();
                        model.retain(|it: &(Offset, _)| it.0 < offset);
                    }
                    7 => drop(index.truncate().map(|()| model.clear())),
                    8 => drop(index.resize(number)),
                    9 => drop(index.set_capacity(number)),
                    10 => drop(index.trim_to_valid_size()),
                    11 => drop(index.reserve(number as usize)),
                    _ => {
                        index.flush().unwrap();
                        drop(index);
                        index = match call {
                            12 => $index::open(&path, BASE, MAX_BYTES, &permit).unwrap(),
                            _ => $index::open_or_create(&path, BASE, MAX_BYTES).unwrap(),
                        };
                    }
                }
                assert_eq!(index.iter().map(|it| (it.offset, it)).collect::<Vec<_>>(), model);
            }
        }
    };
}

fn append_offset(
    index: &OffsetIndexFile,
    offset: Offset,
    at: u32,
) -> Option<(Offset, OffsetEntry)> {
    let entry = OffsetEntry::new(offset, at.into());
    let is_next = offset.relative_to(BASE).is_some() && index.iter().all(|it| it.offset < offset);
    let is_valid = is_next && at < 1 << 31 && (offset, at) != (BASE, 0) && !index.is_full();
    assert_eq!(index.append(entry).is_ok(), is_valid);
    is_valid.then(|| (offset, index.lookup(offset))).inspect(|it| assert_eq!(it.1, entry))
}

fn append_time(index: &TimeIndexFile, offset: Offset, time: u32) -> Option<(Offset, TimeEntry)> {
    let entry = TimeEntry::new(i64::from(time).into(), offset);
    let stored = if time % 3 == 1 { index.maybe_append(entry) } else { index.append_final(entry) };
    stored.ok()?.then(|| assert_eq!(index.lookup(entry.timestamp), Some(entry)))?;
    Some((offset, entry))
}

model!(check_offsets, OffsetIndexFile, append_offset);
model!(check_times, TimeIndexFile, append_time);

fn check_aborts(calls: Vec<Call>) {
    let dir = tempfile::tempdir().unwrap();
    let open = || TransactionIndexFile::open(&dir.path().join("index"), BASE).unwrap();
    let (index, mut model) = (open(), Vec::<AbortedTxn>::new());
    for (call, step, first) in calls {
        let offset = Offset::new(model.last().map_or(BASE, |it| it.last_offset).get() + step);
        let txn = AbortedTxn::new(1.into(), i64::from(first).into(), offset, offset);
        match call {
            0 => index.reset().map(|()| model.clear()).unwrap(),
            1 | 2 => index
                .truncate_to(offset)
                .map(|()| model.retain(|it| it.last_offset < offset))
                .unwrap(),
            _ => model.extend(index.append(txn).map(|()| txn)),
        }
        assert_eq!([&index.entries(), &open().entries()], [&model; 2]);
    }
}

proptest! {
    #[test]
    fn an_offset_index_keeps_what_it_accepts(calls in calls()) {
        check_offsets(calls);
    }

    #[test]
    fn a_time_index_keeps_what_it_accepts(calls in calls()) {
        check_times(calls);
    }

    #[test]
    fn a_transaction_index_keeps_what_it_accepts(calls in calls()) {
        check_aborts(calls);
    }
}

#[test]
fn a_safely_opened_index_has_one_writer_and_survives_a_shortened_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let open = || OffsetIndexFile::open_or_create(&file, BASE, MAX_BYTES);
    let (index, entry) = (open().unwrap(), OffsetEntry::new(BASE, 5.into()));
    index.append(entry).unwrap();
    assert_eq!(open().unwrap_err().refusal(), Some(Refusal::Locked));
    file.as_file().set_len(0).unwrap();
    assert_eq!((index.lookup(BASE), index.flush().is_ok()), (entry, false));
}

#[test]
fn a_padded_file_that_starts_at_position_0_keeps_its_entries() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, [0, (1 << 32) + 0x10, 0, 0].map(u64::to_be_bytes).concat()).unwrap();
    assert_eq!(OffsetIndexFile::open_or_create(&file, BASE, MAX_BYTES).unwrap().len(), 2);
}

#[test]
fn a_truncated_time_index_of_one_slot_is_empty_without_a_flush() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let open = || TimeIndexFile::open_or_create(&file, BASE, 12).unwrap();
    assert!(open().append_final(TimeEntry::new(5.into(), BASE)).unwrap());
    open().truncate().unwrap();
    assert!(open().is_empty());
}
