//! Opens files so that reading them writes no metadata.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::cache::resident;
use crate::return_on_linux;

/// How [`open_without_atime`] opens a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenMode {
    /// Open an existing file for reading.
    Read,
    /// Open an existing file for reading and writing.
    ReadWrite,
    /// Create a file for reading and writing, with this mode less the umask. Fail if the name is
    /// taken.
    CreateNew(u32),
}

/// Opens a file so that reads, mappings and `sendfile` do not update its access time (`O_NOATIME`).
///
/// Such an update waits for the file system's journal, even if the data is cached. `flags` holds
/// further flags for `open`, such as `O_NONBLOCK`.
///
/// Linux grants this only to the file's owner and to a process with `CAP_FOWNER`. Any other caller
/// gets an ordinary descriptor, as it does from the fallback.
///
/// # Errors
///
/// Returns the error from `open`.
pub fn open_without_atime(path: &Path, mode: OpenMode, flags: i32) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(mode != OpenMode::Read);
    if let OpenMode::CreateNew(permissions) = mode {
        options.create_new(true).mode(permissions);
    }
    let mut open = |flags| options.custom_flags(flags).open(path).inspect(resident::forget);
    return_on_linux!(if matches!(mode, OpenMode::CreateNew(_)) {
        use rustix::fs::{OFlags, fcntl_setfl};

        // Some mounts give a new file another owner. `open` would then create the file before it
        // refuses the flag, and a second attempt would find the name taken.
        let flags_after = OFlags::from_bits_retain(flags.cast_unsigned()) | OFlags::NOATIME;
        open(flags).inspect(|file| _ = fcntl_setfl(file, flags_after))
    } else {
        match open(flags | libc::O_NOATIME) {
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => open(flags),
            opened => opened,
        }
    });
    open(flags)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use rustix::fs::{OFlags, fcntl_getfl};

    use super::*;

    fn flags_of(path: &Path, mode: OpenMode) -> OFlags {
        let file = open_without_atime(path, mode, libc::O_NONBLOCK).unwrap();
        fcntl_getfl(file).unwrap() & (OFlags::NOATIME | OFlags::NONBLOCK)
    }

    #[test]
    fn the_owner_gets_the_flag_in_every_mode_and_keeps_its_own_flags() {
        let dir = tempfile::tempdir().unwrap();
        let mut expected = OFlags::NONBLOCK;
        expected.set(OFlags::NOATIME, !crate::is_portable());
        for mode in [OpenMode::CreateNew(0o600), OpenMode::Read, OpenMode::ReadWrite] {
            assert_eq!(flags_of(&dir.path().join("file"), mode), expected, "{mode:?}");
        }
    }

    #[test]
    fn a_file_of_another_owner_opens_without_the_flag() {
        // A change of user also hides the process's files in `/proc` from other tests.
        let test = "file::open::tests::a_file_of_another_owner_opens_without_the_flag";
        if testkit::child::delegate(test) {
            return;
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o666)).unwrap();
        // Linux keeps a user ID for each thread.
        let as_another_user = || {
            if rustix::thread::set_thread_uid(rustix::fs::Uid::from_raw(4321)).is_err() {
                return testkit::skip_without("root", "only root can become another user");
            }
            // The user may be unable to search the file's directory.
            let path = crate::file::path_of(file.as_file());
            for mode in [OpenMode::Read, OpenMode::ReadWrite] {
                assert_eq!(flags_of(path.as_ref(), mode), OFlags::NONBLOCK, "{mode:?}");
            }
        };
        std::thread::scope(|scope| drop(scope.spawn(as_another_user)));
    }
}
