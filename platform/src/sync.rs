//! Syncs files and directories on file systems that lack some of the calls.

use std::fs::File;
use std::io;

use rustix::io::{Errno, retry_on_intr};

use crate::shortage::failed_sync;

/// Makes a file's content and length durable.
///
/// # Errors
///
/// Returns the error from `fdatasync`, as a [`failed_sync`].
pub fn sync_data(file: &File) -> io::Result<()> {
    or_plain_fsync(file, file.sync_data())
}

/// Makes a file's content and all its metadata durable.
///
/// # Errors
///
/// Returns the error from `fsync`, as a [`failed_sync`].
pub fn sync_all(file: &File) -> io::Result<()> {
    or_plain_fsync(file, file.sync_all())
}

/// Makes the entries of an open directory durable.
///
/// Succeeds on a file system that cannot sync a directory, such as a virtual machine's shared
/// folder. That file system alone decides when its entries are durable.
///
/// # Errors
///
/// See [`sync_all`].
pub fn sync_dir(dir: &File) -> io::Result<()> {
    sync_all(dir).or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
}

/// Falls back from `F_FULLFSYNC`, which SMB shares and some external disks refuse on macOS.
fn or_plain_fsync(file: &File, synced: io::Result<()>) -> io::Result<()> {
    match synced {
        Err(error) if cfg!(target_vendor = "apple") && is_unsupported(&error) => {
            retry_on_intr(|| rustix::fs::fsync(file)).map_err(Into::into)
        }
        synced => synced,
    }
    .map_err(failed_sync)
}

fn is_unsupported(error: &io::Error) -> bool {
    let refusals = [Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY, Errno::NOSYS];
    Errno::from_io_error(error).is_some_and(|errno| refusals.contains(&errno))
}

#[test]
#[cfg(target_os = "linux")]
fn only_a_directory_may_lack_a_sync() {
    // procfs has no `fsync`.
    let dir = File::open("/proc/self").unwrap();
    assert_eq!(sync_all(&dir).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    sync_dir(&dir).unwrap();
    assert!(!is_unsupported(&Errno::IO.into()));
}
