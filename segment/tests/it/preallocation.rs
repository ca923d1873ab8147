//! Block preallocation, which must not affect a file's length or content.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use alluvium_record_format::{Offset, Timestamp};
use alluvium_segment::{ActiveSegment, FilePool, Io, IoCall, SegmentConfig};

use crate::support::{Counter, Fixture, LOG, batch_at, birth, recover};

/// Appends 28 MB, in 40 batches.
fn append(active: &mut ActiveSegment, bytes: &mut Vec<u8>) {
    for _ in 0..40 {
        let batch = batch_at(active.next_offset().get(), &[1000], 700_000);
        active.append(&batch).unwrap();
        bytes.extend_from_slice(&batch);
    }
}

/// Returns the writer, path and content of a 28 MB log.
fn grown(fixture: &Fixture) -> (PathBuf, Vec<u8>, ActiveSegment) {
    let mut bytes = Vec::new();
    let mut active = fixture.create(0, SegmentConfig::new());
    append(&mut active, &mut bytes);
    (fixture.path(LOG), bytes, active)
}

/// Returns the disk space that a file uses beyond its length.
fn bytes_ahead(path: &Path) -> u64 {
    let metadata = fs::metadata(path).unwrap();
    (metadata.blocks() * 512).saturating_sub(metadata.len())
}

/// Returns whether the test applies to this file system, and prints the reason if not.
#[expect(clippy::print_stderr, reason = "why nothing is compared")]
fn is_ext4(path: &Path) -> bool {
    let f_type = rustix::fs::fstatfs(File::open(path).unwrap()).unwrap().f_type;
    let is_it = f_type == 0xef53;
    if !is_it {
        eprintln!("not compared: blocks ahead are for ext4, and this file system is {f_type:#x}");
    }
    is_it
}

fn assert_some_ahead(path: &Path) {
    let ahead = bytes_ahead(path);
    assert!(!is_ext4(path) || (ahead > FEW && ahead <= MOST), "{ahead}");
}

/// XFS preallocates speculatively and reclaims the blocks at unpredictable times.
fn assert_none_ahead(path: &Path) {
    let ahead = bytes_ahead(path);
    assert!(!is_ext4(path) || ahead <= FEW, "{ahead}");
}

/// An allowance for the last block and the extent tree.
const FEW: u64 = 64 << 10;

/// The preallocation step at these sizes, plus that allowance.
const MOST: u64 = (16 << 20) + FEW;

#[test]
fn a_log_that_grows_has_preallocated_blocks_and_a_sealed_one_has_none() {
    let fixture = Fixture::on_disk();
    let (path, bytes, active) = grown(&fixture);
    assert_some_ahead(&path);
    assert!(!is_ext4(&path) || bytes_ahead(&path) <= bytes.len() as u64 / 4 + FEW);
    assert_eq!(fixture.bytes(LOG), bytes);
    drop(active.seal().unwrap());
    assert_none_ahead(&path);
    assert_eq!(fixture.bytes(LOG), bytes);
}

#[test]
fn a_writer_that_is_dropped_leaves_preallocated_blocks_and_the_next_seal_frees_them() {
    let fixture = Fixture::on_disk();
    let (path, mut bytes, active) = grown(&fixture);
    drop(active);
    assert_some_ahead(&path);
    assert_eq!(fixture.bytes(LOG), bytes);
    let active = reopen(&fixture);
    assert_some_ahead(&path);
    drop(active.seal().unwrap());
    assert_none_ahead(&path);
    let mut active = reopen(&fixture);
    append(&mut active, &mut bytes);
    assert_eq!(fixture.bytes(LOG), bytes);
}

#[test]
fn a_log_that_was_left_with_preallocated_blocks_and_without_a_byte_frees_them() {
    let fixture = Fixture::on_disk();
    let path = fixture.path(LOG);
    drop(fixture.create(0, SegmentConfig::new()));
    let file = File::options().write(true).open(&path).unwrap();
    if !is_ext4(&path) {
        return;
    }
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, 1 << 20).unwrap();
    assert_some_ahead(&path);
    drop(reopen(&fixture).seal().unwrap());
    assert_none_ahead(&path);
}

#[test]
fn recovery_frees_what_a_crash_left_preallocated() {
    let fixture = Fixture::on_disk();
    let (path, bytes, active) = grown(&fixture);
    drop(active);
    assert_some_ahead(&path);
    assert_eq!(recover(&fixture.open(0)).0, 0);
    assert_none_ahead(&path);
    assert_eq!(fixture.bytes(LOG), bytes);
}

/// A needless truncation would cost a system call and a sync.
#[test]
fn a_log_that_has_no_preallocated_blocks_is_not_truncated_when_it_is_sealed() {
    let cuts =
        Counter::of(|call| matches!(call, IoCall::SetLen { path, .. } if path.ends_with(LOG)));
    let io = Io::with_hook(cuts.clone());
    let fixture = Fixture::on_disk_with(&FilePool::with_io(100, io));
    let mut active = fixture.create(0, SegmentConfig::new());
    append(&mut active, &mut Vec::new());
    let before = cuts.count();
    drop(active.seal().unwrap());
    let first = cuts.count() - before;
    assert_eq!(first > 0, is_ext4(&fixture.path(LOG)));
    let before = cuts.count();
    drop(reopen(&fixture).seal().unwrap());
    if is_ext4(&fixture.path(LOG)) {
        assert_eq!(cuts.count(), before);
    }
}

fn reopen(fixture: &Fixture) -> ActiveSegment {
    ActiveSegment::open(&fixture.dir, Offset::new(0), SegmentConfig::new(), birth()).unwrap()
}

#[test]
fn a_truncated_log_continues_with_preallocated_blocks() {
    let fixture = Fixture::on_disk();
    let (path, mut bytes, mut active) = grown(&fixture);
    active.truncate_to(Offset::new(20), Timestamp::new(0)).unwrap();
    bytes.truncate(bytes.len() / 2);
    assert_none_ahead(&path);
    assert_eq!(fixture.bytes(LOG), bytes);
    append(&mut active, &mut bytes);
    assert_some_ahead(&path);
    assert_eq!(fixture.bytes(LOG), bytes);
}

#[test]
fn a_short_log_has_no_preallocated_blocks() {
    let fixture = Fixture::on_disk();
    let mut active = fixture.create(0, SegmentConfig::new());
    for base in 0..9 {
        active.append(&batch_at(base, &[1000], 1_800_000)).unwrap();
    }
    assert_none_ahead(&fixture.path(LOG));
}
