//! A log works inside another program, and leaves that program alone.

use std::cell::OnceCell;
use std::io::ErrorKind;
use std::path::Path;
use std::{env, thread};

use alluvium_log::{Log, OffsetQuery};
use alluvium_node::LogConfig;
use alluvium_record_format::{BatchSettings, Codec, Offset};
use alluvium_segment::{FilePool, Io, IoCall};
use alluvium_sparse_index::{OffsetIndexFile, Refusal};
use testkit::child::{self, delegate};

use crate::batches::{NOW, batch_with};
use crate::disk::{Disk, append, append_records, read};

const BASE: Offset = Offset::new(0);
const INDEX: &str = "00000000000000000000.index";
/// Gives a child process the path to work on.
const PATH: &str = "HOSTS_TEST_PATH";

fn in_other_process(test: &str, path: &Path) {
    let output = child::command().args(["--exact", test]).env(PATH, path).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}

/// Opens a log whose offset index spans three pages.
fn with_large_index(dir: &Path) -> Log {
    let config = LogConfig::from_properties([("index.interval.bytes", "1")]).unwrap();
    let log = Log::open(dir, config).unwrap();
    append_records(&log, 1200);
    log
}

#[test]
fn a_thread_local_can_use_the_log_in_its_destructor() {
    struct Buffer(Log);
    impl Drop for Buffer {
        fn drop(&mut self) {
            for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
                let (log, offset) = (&self.0, self.0.log_end_offset().get());
                let time = NOW.get() + offset;
                append(log, &batch_with(BatchSettings::new(BASE).codec(codec), &[(None, time)]));
                log.advance_high_watermark().unwrap();
                assert_eq!(read(log, offset).unwrap(), [(offset, offset)]);
                let found = log.offset_for(OffsetQuery::AtOrAfter(time.into())).unwrap();
                assert_eq!(found.unwrap().offset.get(), offset);
            }
        }
    }
    thread_local!(static BUFFER: OnceCell<Buffer> = const { OnceCell::new() });

    if delegate("hosts::a_thread_local_can_use_the_log_in_its_destructor") {
        return;
    }
    let (_disk, log) = Disk::with_log();
    let [last, first] = [log.clone(), log.clone()].map(Buffer);
    // The library's thread-locals are created later, and so are destroyed earlier.
    thread::spawn(|| drop((BUFFER.with(|it| it.set(last)), first))).join().unwrap();
    assert_eq!(log.log_end_offset().get(), 10);
}

#[test]
fn logs_in_many_directories_get_their_resume_points_from_a_few_threads() {
    if delegate("hosts::logs_in_many_directories_get_their_resume_points_from_a_few_threads") {
        return;
    }
    let (root, key) = (tempfile::tempdir().unwrap(), vec![0; 300_000]);
    let options = || Log::options().recovery_budget_bytes(Some(1 << 20));
    let open = |tenant| options().open(root.path().join(format!("{tenant}/t-0"))).unwrap();
    let logs: Vec<_> = (0..40).map(open).collect();
    let threads = || testkit::names("/proc/self/task").len();
    let (before, batch) = (threads(), crate::batches::batch(&[(Some(&key), NOW.get())]));
    for log in logs.iter().chain(&logs) {
        append(log, &batch);
        assert!(threads() < before + 16);
    }
    testkit::eventually(|| logs.iter().all(|it| it.hosting().recovery_bytes() == 0));
    testkit::eventually(|| threads() <= before);
}

#[test]
fn a_view_keeps_its_entries_when_another_process_truncates_the_closed_log() {
    const TEST: &str =
        "hosts::a_view_keeps_its_entries_when_another_process_truncates_the_closed_log";
    if let Some(dir) = env::var_os(PATH) {
        let log = Log::options().open(dir).unwrap();
        assert!(log.truncate_to(Offset::new(5)).unwrap() && log.close().unwrap().clean);
    } else if !delegate(TEST) {
        let root = tempfile::tempdir().unwrap();
        let log = with_large_index(&root.path().join("t-0"));
        let view = log.cleaning().view().unwrap().segments[0].offset_index().unwrap();
        drop(log);
        in_other_process(TEST, &root.path().join("t-0"));
        assert_eq!(view.lookup_pair(Offset::MAX).0.unwrap().offset.get(), 1199);
    }
}

#[test]
fn a_mapped_index_has_no_writer_in_another_process_under_any_path() {
    if let Some(link) = env::var_os(PATH) {
        let refusal = OffsetIndexFile::open_or_create(link, BASE, 4096).err();
        let expected = (!alluvium_platform::is_portable()).then_some(Refusal::Locked);
        return assert_eq!(refusal.and_then(|it| it.refusal()), expected);
    }
    let root = tempfile::tempdir().unwrap();
    let (log, link) = (with_large_index(&root.path().join("t-0")), root.path().join("link"));
    std::fs::hard_link(log.dir().path().join(INDEX), &link).unwrap();
    in_other_process(
        "hosts::a_mapped_index_has_no_writer_in_another_process_under_any_path",
        &link,
    );
}

#[test]
fn a_forked_child_does_not_keep_a_closed_index_locked() {
    if delegate("hosts::a_forked_child_does_not_keep_a_closed_index_locked") {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let log = with_large_index(&root.path().join("t-0"));
    let (path, _child) = (log.dir().path().join(INDEX), testkit::Fork::sleeping());
    log.close().unwrap();
    drop(log);
    assert_eq!(OffsetIndexFile::open_or_create(path, BASE, 4096).unwrap().len(), 1199);
}

#[test]
fn an_open_log_rebuilds_an_index_that_the_program_has_truncated() {
    let root = tempfile::tempdir().unwrap();
    let log = with_large_index(&root.path().join("t-0"));
    let (path, io) = (log.dir().path().join(INDEX), Io::new());
    io.set_len(&io.open(&path, true).unwrap(), &|| path.clone(), 0).unwrap();
    append_records(&log, 2);
    assert_eq!(read(&log, 1201).unwrap(), [(1201, 1201)]);
    log.close().unwrap();
    assert_eq!(path.metadata().unwrap().len(), 1201 * 8);
}

#[test]
fn an_unwritable_parent_directory_is_named_with_its_remedy() {
    for kind in [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem] {
        let (root, faults) = (tempfile::tempdir().unwrap(), Disk::new().faults.clone());
        faults.fail_once(kind, |call| matches!(call, IoCall::Open { create: true, .. }));
        let options = Log::options().pool(FilePool::with_io(4, Io::with_hook(faults)));
        let error = options.open(root.path().join("data")).unwrap_err().to_string();
        assert!(error.contains("put the log in a subdirectory"), "{error}");
    }
}
