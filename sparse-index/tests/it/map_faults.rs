//! A full disk or an externally truncated file causes an error, not `SIGBUS`.
//!
//! Each test runs in a child process to contain a signal. Tests that mount a file system use a
//! private mount namespace.

use std::fs;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_sparse_index::{IndexError, MappedFiles, OffsetIndexFile, Refusal, TimeIndexFile};
use testkit::child;

use crate::support::{Dir, at, refusal, time};

/// Fills the file system until there is no room for another page.
fn fill(path: &Path) {
    let mut file = fs::File::create(path).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
}

#[test]
fn a_full_disk_is_an_error_before_anything_is_stored() {
    let test = "map_faults::a_full_disk_is_an_error_before_anything_is_stored";
    if child::delegate_on("tmpfs", "size=256k", test) {
        return;
    }
    let dir = Dir::new();
    let index = dir.offset_index(0, 1 << 20);
    let filler = dir.path("filler");
    fill(&filler);
    let error = index.append(at(1, 1)).unwrap_err();
    assert!(matches!(error, IndexError::DiskFull { .. }), "{error}");
    assert_eq!((index.len(), index.lookup(Offset::new(9))), (0, at(0, 0)));

    // Free some space, then append until it runs out.
    fs::remove_file(&filler).unwrap();
    let mut number = 0;
    let error = loop {
        number += 1;
        match index.append(at(number, u32::try_from(number).unwrap())) {
            Ok(()) => {}
            Err(error) => break error,
        }
    };
    assert!(matches!(error, IndexError::DiskFull { .. }), "{error}");
    assert!(number > 10_000, "{number}");
    assert!(index.iter().map(|entry| entry.offset.get()).eq(1..number));
    index.trim_to_valid_size().unwrap();
    index.flush().unwrap();
}

#[test]
fn a_file_system_that_cannot_reserve_blocks_works_too() {
    let test = "map_faults::a_file_system_that_cannot_reserve_blocks_works_too";
    if child::delegate_on("ramfs", "mode=700", test) {
        return;
    }
    let dir = Dir::new();
    let index = dir.offset_index(0, 1 << 20);
    for round in 0..2 {
        for number in 1..=20_000 {
            index.append(at(number, u32::try_from(number).unwrap() + round)).unwrap();
        }
        assert!(index.iter().map(|entry| entry.offset.get()).eq(1..=20_000));
        index.truncate_to(Offset::new(7 - i64::from(round) * 7)).unwrap();
        index.truncate().unwrap();
    }
}

#[test]
fn a_file_that_was_shortened_is_an_error_at_the_next_check() {
    if child::delegate("map_faults::a_file_that_was_shortened_is_an_error_at_the_next_check") {
        return;
    }
    let dir = Dir::new();
    let index = dir.offset_index(0, 1 << 20);
    let path = dir.path("00000000000000000000.index");
    let filled = 512; // entries in the first page
    (1..=filled).for_each(|number| index.append(at(number, 1)).unwrap());
    index.check_backing().unwrap();
    fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(0).unwrap();

    let is_changed = |error: &IndexError| matches!(error, IndexError::Changed { found: 0, .. });
    let error = index.check_backing().unwrap_err();
    assert!(is_changed(&error));
    let text = format!("{} was resized externally from 1048576 to 0 bytes", path.display());
    assert_eq!(error.to_string(), text);
    assert!(is_changed(&index.append(at(filled + 1, 1)).unwrap_err()), "new blocks are needed");
    assert!(is_changed(&index.flush().unwrap_err()));
    assert!(is_changed(&index.resize(4096).unwrap_err()));
    assert!(is_changed(&index.trim_to_valid_size().unwrap_err()));
    drop(index);
    let index = OffsetIndexFile::open(&path, Offset::new(0), 1 << 20, &dir.permit).unwrap();
    assert_eq!((index.len(), index.lookup(Offset::new(9))), (0, at(0, 0)));
    index.resize(1 << 20).unwrap();
    index.append(at(1, 1)).unwrap();
}

#[test]
fn a_sealed_index_in_memory_and_a_view_outlive_their_file() {
    if child::delegate("map_faults::a_sealed_index_in_memory_and_a_view_outlive_their_file") {
        return;
    }
    let dir = Dir::new();
    let path = dir.file("0.index", &[0, 0, 0, 5, 0, 0, 0, 118]);
    let index = OffsetIndexFile::open_sealed(&path, Offset::new(0), &dir.permit).unwrap();
    let bytes = fs::read(&path).unwrap();
    fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(0).unwrap();
    assert_eq!(index.lookup(Offset::new(7)), at(5, 118));
    let view = alluvium_sparse_index::OffsetIndex::new(Offset::new(0), &bytes);
    assert_eq!(view.lookup(Offset::new(7)), at(5, 118));
}

#[test]
fn a_padded_index_opens_on_a_full_disk() {
    if child::delegate_on("tmpfs", "size=256k", "map_faults::a_padded_index_opens_on_a_full_disk") {
        return;
    }
    let (dir, base) = (Dir::new(), Offset::new(0));
    dir.offset_index(0, 1 << 20).append(at(1, 1)).unwrap();
    drop(dir.time_index(0, 1 << 20));
    fill(&dir.path("filler"));
    let path = dir.path("00000000000000000000.index");
    assert_eq!(OffsetIndexFile::open(&path, base, 0, &dir.permit).unwrap().len(), 1);
    let times = TimeIndexFile::open(&path.with_extension("timeindex"), base, 0, &dir.permit);
    assert!(times.unwrap().is_empty());
}

#[test]
fn a_hole_inside_an_index_needs_space() {
    if child::delegate_on("tmpfs", "size=256k", "map_faults::a_hole_inside_an_index_needs_space") {
        return;
    }
    let dir = Dir::new();
    let path = dir.path("0.index");
    fs::File::create(&path).unwrap().write_all_at(&[1; 8], 1 << 16).unwrap();
    fill(&dir.path("filler"));
    let error = OffsetIndexFile::open(&path, Offset::new(0), 0, &dir.permit).unwrap_err();
    assert!(matches!(error, IndexError::DiskFull { .. }), "{error}");
}

#[test]
fn concurrent_lookups_keep_their_results_while_other_code_shortens_the_files() {
    if child::delegate(
        "map_faults::concurrent_lookups_keep_their_results_while_other_code_shortens_the_files",
    ) {
        return;
    }
    for last in [1, 341, 1025, 20_001].repeat(5) {
        let dir = Dir::new();
        let (offsets, times) = (dir.offset_index(0, 1 << 20), dir.time_index(0, 1 << 20));
        let path = dir.path("00000000000000000000.index");
        let empty = OffsetIndexFile::open(&path, Offset::new(0), 0, &dir.permit).unwrap();
        for number in 1..=last {
            offsets
                .append(at(number, 1))
                .and_then(|()| times.maybe_append(time(number, number)))
                .unwrap();
        }
        let shorten = || {
            empty.trim_to_valid_size().unwrap();
            let file = fs::File::options().write(true).open(path.with_extension("timeindex"));
            MappedFiles::set_len(&file.unwrap(), 0).unwrap();
        };
        std::thread::scope(|scope| {
            let writer = scope.spawn(shorten);
            let during = (1..=last).cycle().take_while(|_| !writer.is_finished());
            for number in during.chain(1..=last) {
                assert_eq!(offsets.lookup(number.into()), at(number, 1));
                assert_eq!(times.lookup(number.into()), Some(time(number, number)));
            }
        });
        assert_eq!(refusal(offsets.append(at(last + 1, 1))), Refusal::Outdated);
        assert_eq!(refusal(times.trim_to_valid_size()), Refusal::Outdated);
    }
}
