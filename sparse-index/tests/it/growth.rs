//! Index files that grow with their entries.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use alluvium_record_format::{Offset, Position, Timestamp};
use alluvium_sparse_index::{OffsetEntry, OffsetIndexFile, TimeEntry, TimeIndexFile};

use crate::support::Dir;

const BASE: Offset = Offset::new(0);
/// Larger than the first mapping.
const MAX_BYTES: u32 = 200_000;

fn entry(number: u32) -> OffsetEntry {
    OffsetEntry::new(Offset::new(number.into()), Position::new(number * 10))
}

#[test]
fn a_growing_index_has_whole_entries_and_ends_like_a_preallocated_one() {
    let dir = Dir::new();
    let paths = ["growing", "preallocated"].map(|name| dir.path(name));
    let growing = TimeIndexFile::create_growing(&paths[0], BASE, MAX_BYTES, &dir.permit).unwrap();
    let preallocated = TimeIndexFile::create(&paths[1], BASE, MAX_BYTES, &dir.permit).unwrap();
    assert_eq!((growing.size_bytes(), growing.max_entries()), (0, preallocated.max_entries()));
    let is_on_xfs = alluvium_platform::file::is_on_xfs(&fs::File::open(&paths[0]).unwrap());
    let step = alluvium_platform::cache::page_bytes() * if is_on_xfs { 3 } else { 1 };
    for number in (1_u32..).take_while(|_| !preallocated.is_full()) {
        let entry = TimeEntry::new(Timestamp::new(number.into()), Offset::new(number.into()));
        assert!(growing.maybe_append(entry).unwrap() && preallocated.maybe_append(entry).unwrap());
        assert_eq!(growing.lookup(entry.timestamp), Some(entry));
        let (used, len) = (u64::from(number) * 12, paths[0].metadata().unwrap().len());
        assert!(len % 12 == 0 && (used..=2 * used + step).contains(&len), "{len} for {used}");
    }
    assert!(growing.is_full());
    growing.trim_to_valid_size().unwrap();
    preallocated.trim_to_valid_size().unwrap();
    assert!(fs::read(&paths[0]).unwrap() == fs::read(&paths[1]).unwrap());
}

#[test]
fn lookups_continue_while_the_file_grows_and_shrinks() {
    let dir = Dir::new();
    let (path, is_done) = (dir.path("index"), AtomicBool::new(false));
    let index = OffsetIndexFile::create_growing(&path, BASE, MAX_BYTES, &dir.permit).unwrap();
    let refill = |count: u32| {
        index.truncate_to(Offset::new(1))?;
        index.trim_to_valid_size()?;
        index.set_capacity(MAX_BYTES)?;
        (1..=count).try_for_each(|number| index.append(entry(number)))
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let found = index.lookup(Offset::new(15_000));
                assert_eq!(found, entry(found.offset.get().try_into().unwrap()));
            }
        });
        let refilled = [5000, 700, 20_000, 3, 24_000, 12_000].into_iter().try_for_each(refill);
        is_done.store(true, Ordering::Relaxed);
        refilled.unwrap();
    });
    drop(index);
    let reopened = OffsetIndexFile::open(&path, BASE, MAX_BYTES, &dir.permit).unwrap();
    assert!(reopened.iter().eq((1..=12_000).map(entry)));
}
