//! Page cache queries and recovery under seccomp filters.
#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::{ErrorKind, Write};

use alluvium_platform::cache::{is_memory_resident, mincore, stat, try_read_cached};
use alluvium_platform::seccomp::OptionalCall;
use alluvium_platform::writeback::repeat_lost_writes;
use testkit::child::delegate;
use testkit::seccomp::{forbid_cache_queries, install};

fn cached_file() -> File {
    let mut file = tempfile::tempfile_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    file.write_all(&vec![7; 100_000]).unwrap();
    file
}

#[test]
fn a_fatal_query_is_an_error() {
    if delegate("a_fatal_query_is_an_error") {
        return;
    }
    let file = cached_file();
    forbid_cache_queries();
    assert_eq!(mincore(&file, 0, &mut [0]).unwrap_err().kind(), ErrorKind::Unsupported);
    assert_eq!(stat(&file, 0, 1), None);
    assert!(!is_memory_resident(&[1]));
    repeat_lost_writes(&file, 0).unwrap();
}

fn can_query() -> bool {
    let mut pages = [0];
    mincore(&cached_file(), 0, &mut pages).is_ok() && pages == [1]
}

#[test]
fn any_filter_stops_the_queries_until_the_host_allows_them() {
    if delegate("any_filter_stops_the_queries_until_the_host_allows_them") {
        return;
    }
    install(&[libc::SYS_clone, libc::SYS_clone3], libc::SECCOMP_RET_KILL_PROCESS, 0).unwrap();
    assert!(!can_query());
    install(&[libc::SYS_prctl], libc::SECCOMP_RET_ERRNO | libc::EPERM.unsigned_abs(), 0).unwrap();
    assert!(!can_query());
    OptionalCall::Mincore.allow();
    assert!(can_query() && !OptionalCall::Cachestat.is_allowed());
}

#[test]
#[cfg(feature = "probe")]
fn a_probe_allows_only_the_calls_that_the_filter_spares() {
    if delegate("a_probe_allows_only_the_calls_that_the_filter_spares") {
        return;
    }
    install(&[libc::SYS_mincore], libc::SECCOMP_RET_KILL_PROCESS, 0).unwrap();
    alluvium_platform::seccomp::probe();
    assert!(!can_query());
    assert_eq!(OptionalCall::Cachestat.is_allowed(), !alluvium_platform::is_portable());
}

/// A full copy-on-write disk refuses even an overwrite.
#[test]
fn a_full_disk_fails_recovery_only_after_a_failed_writeback() {
    if delegate("a_full_disk_fails_recovery_only_after_a_failed_writeback") {
        return;
    }
    let fail = |calls: &[_], errno: i32| {
        install(calls, libc::SECCOMP_RET_ERRNO | errno.unsigned_abs(), 0).unwrap();
    };
    let file = cached_file();
    // Without these calls, nothing proves that the disk has a page.
    fail(&[libc::SYS_mincore, libc::SYS_getrusage], libc::EPERM);
    assert!(repeat_lost_writes(&file, 0).unwrap());
    fail(&[libc::SYS_pwrite64], libc::ENOSPC);
    repeat_lost_writes(&file, 0).unwrap();
    fail(&[libc::SYS_fdatasync, libc::SYS_sync_file_range], libc::EIO);
    assert_eq!(repeat_lost_writes(&file, 0).unwrap_err().kind(), ErrorKind::StorageFull);
}

#[test]
fn an_unreadable_page_fails_recovery_with_its_errno() {
    if delegate("an_unreadable_page_fails_recovery_with_its_errno") {
        return;
    }
    let file = cached_file();
    install(&[libc::SYS_pread64], libc::SECCOMP_RET_ERRNO | libc::EIO.unsigned_abs(), 0).unwrap();
    assert_eq!(repeat_lost_writes(&file, 0).unwrap_err().raw_os_error(), Some(libc::EIO));
}

/// On Linux 5.9 and 5.10, `RWF_NOWAIT` can return 0 instead of `EAGAIN`.
#[test]
fn an_empty_read_before_the_end_is_a_cache_miss() {
    if delegate("an_empty_read_before_the_end_is_a_cache_miss") {
        return;
    }
    let file = cached_file();
    install(&[libc::SYS_preadv2], libc::SECCOMP_RET_ERRNO, 0).unwrap();
    for (len, position, expected) in
        [(1, 99_999, Err(ErrorKind::WouldBlock)), (1, 100_000, Ok(0)), (0, 0, Ok(0))]
    {
        let read = try_read_cached(&file, &mut [0][..len], position);
        let expected = (!alluvium_platform::is_portable()).then_some(expected);
        assert_eq!(read.map(|it| it.map_err(|it| it.kind())), expected);
    }
}
