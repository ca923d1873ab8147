//! Slices, walkers, plans and indexes that are out of date or have a second writer.

use std::path::Path;
use std::process::Command;

use alluvium_log::{Isolation, Log};
use alluvium_record_format::{Offset, Position, ProducerId};
use alluvium_segment::replace::{FileStep, split_by_size};
use alluvium_segment::{FileKind, SegmentConfig, SegmentFileName, SegmentSlice};
use alluvium_sparse_index::{
    AbortedTxn, OffsetIndexFile, Refusal, TimeIndexFile, TransactionIndexFile,
};

use crate::disk::{Disk, append_records, bases, bytes_of};
use crate::segment_replacement::{first_two, with_three_sealed};

const BASE: Offset = Offset::new(0);
const STEM: &str = "00000000000000000000";

fn slice(log: &Log, max_bytes: u32) -> SegmentSlice {
    log.read(BASE, max_bytes, Isolation::LogEnd, true).unwrap().slice.unwrap()
}

fn txn(marker: i64) -> AbortedTxn {
    AbortedTxn::new(ProducerId::new(1), BASE, Offset::new(marker), Offset::new(marker + 1))
}

#[test]
fn only_slices_and_walkers_past_a_truncation_fail_also_after_a_reopen() {
    for reopens in [false, true] {
        let (disk, log) = Disk::with_log();
        append_records(&log, 3);
        let (first, mut all) = (slice(&log, 1), slice(&log, 1 << 20));
        let mut walker = log.cleaning().view().unwrap().segments[0].walk(Position::new(0)).unwrap();
        let before = bytes_of(&first);
        let log = if reopens { disk.reopen(log) } else { log };
        for offset in [1, 4] {
            log.truncate_to(Offset::new(offset)).unwrap();
            append_records(&log, 4);
        }
        let mut out = vec![7];
        all.read_to(&mut out).unwrap_err();
        assert_eq!(out, [7]);
        all.trim_incomplete_batch().unwrap_err();
        assert!(!walker.next_entry().unwrap_err().is_corruption());
        assert_eq!(bytes_of(&first), before);
    }
}

#[test]
fn a_replacement_is_refused_after_the_superseding_records_are_truncated() {
    let (_disk, log) = with_three_sealed();
    let replacement = first_two(&log);
    log.truncate_to(Offset::new(6)).unwrap();
    log.cleaning().replace_segments(replacement).unwrap_err();
    assert_eq!(bases(&log), [0, 3, 6]);
    log.cleaning().replace_segments(first_two(&log)).unwrap();
}

#[test]
fn a_segment_in_use_is_neither_split_nor_removed_by_a_leftover_plan() {
    let (_disk, log) = Disk::with_three_batches();
    split_by_size(&log.cleaning().view().unwrap().segments[0], SegmentConfig::new(), 1)
        .unwrap_err();
    FileStep::Remove(SegmentFileName::new(BASE, FileKind::Log)).run(log.dir()).unwrap_err();
}

fn refusals(dir: &Path) -> [Option<Refusal>; 4] {
    let path = |extension| dir.join(STEM).with_extension(extension);
    [
        OffsetIndexFile::open_or_create(path("index"), BASE, 4096).err(),
        TimeIndexFile::open_or_create(path("timeindex"), BASE, 4096).err(),
        TransactionIndexFile::open(&path("txnindex"), BASE).unwrap().append(txn(1)).err(),
        TransactionIndexFile::unwritten(&path("txnindex"), BASE, Vec::new()).reset().err(),
    ]
    .map(|error| error.map(|it| it.refusal().unwrap()))
}

#[test]
fn the_indexes_of_an_open_log_have_no_second_writer() {
    const LOCKED: [Option<Refusal>; 4] = [Some(Refusal::Locked); 4];
    if let Some(dir) = std::env::var_os("SECOND_WRITER_DIR") {
        return assert_eq!(refusals(dir.as_ref()), LOCKED);
    }
    let (disk, root) = (Disk::new(), tempfile::tempdir().unwrap());
    let lock = alluvium_segment::DirLock::acquire(root.path()).unwrap();
    let exclusive = Log::options().lock(lock).open(root.path().join("events-0")).unwrap();
    for log in [disk.open_clean(), exclusive] {
        append_records(&log, 1);
        let (dir, elsewhere) = (log.dir().path(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(&dir, elsewhere.path().join("link")).unwrap();
        assert_eq!([refusals(&dir), refusals(&elsewhere.path().join("link"))], [LOCKED; 2]);
        OffsetIndexFile::open_or_create(dir.join("own.index"), BASE, 4096).unwrap();
        if !alluvium_platform::is_portable() {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.arg("the_indexes_of_an_open_log").env("SECOND_WRITER_DIR", &dir);
            let output = child.output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
    }
    assert_eq!(refusals(&disk.dir()), [None; 4]);
}

#[test]
fn a_mapped_index_has_no_second_writer_through_a_hard_link() {
    let disk = Disk::with(|it| it.index_interval_bytes(1));
    let (log, link) = (disk.open_clean(), disk.dir().join("link"));
    append_records(&log, 5);
    std::fs::hard_link(disk.dir().join(STEM).with_extension("index"), &link).unwrap();
    let error = OffsetIndexFile::open_or_create(&link, BASE, 4096).unwrap_err();
    assert_eq!(error.refusal(), Some(Refusal::Locked));
}

#[test]
fn an_outdated_transaction_index_overwrites_no_entry() {
    let dir = tempfile::tempdir().unwrap();
    let open = || TransactionIndexFile::open(&dir.path().join("aborts"), BASE).unwrap();
    let (writer, empty) = (open(), open());
    writer.append(txn(1)).unwrap();
    let same_length = open();
    writer.reset().unwrap();
    writer.append(txn(2)).unwrap();
    for outdated in [empty, same_length] {
        outdated.append(txn(3)).unwrap_err();
        outdated.truncate_to(BASE).unwrap_err();
    }
    assert_eq!(open().entries(), [txn(2)]);
}
