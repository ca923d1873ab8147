//! Reads file data into the page cache without copying it.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, FileTypeExt};

use crate::socket::send_file;

/// The read size of the fallback.
const BUFFER_BYTES: usize = 128 * 1024;

/// Loads file ranges into the page cache, with `sendfile` to `/dev/null`.
///
/// This uses the kernel's own read-ahead, which allocates large folios. `POSIX_FADV_WILLNEED`
/// allocates single pages, for several times the CPU, and cannot report completion.
///
/// The fallback reads into a buffer. It also covers a missing `/dev/null`.
#[derive(Debug)]
pub struct Loader {
    null: Option<File>,
    buffer: Vec<u8>,
}

impl Loader {
    /// Creates a loader, which holds one descriptor.
    #[must_use]
    pub fn new() -> Self {
        // In a chroot, the path can name a regular file.
        let is_device = |it: &File| it.metadata().is_ok_and(|it| it.file_type().is_char_device());
        let null = File::options().write(true).open("/dev/null").ok().filter(is_device);
        Self { null, buffer: Vec::new() }
    }

    /// Blocks until `bytes` have been read into the page cache.
    ///
    /// # Errors
    ///
    /// Returns the error from `pread`, or `UnexpectedEof` if the file ends within the range.
    pub fn load(&mut self, file: &File, mut bytes: Range<u64>) -> io::Result<()> {
        super::load_unlocked(file, bytes.clone());
        while !bytes.is_empty() {
            let len = usize::try_from(bytes.end - bytes.start).unwrap_or(usize::MAX);
            match self.load_some(file, bytes.start, len) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => bytes.start += u64::try_from(count).map_err(io::Error::other)?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn load_some(&mut self, file: &File, position: u64, len: usize) -> io::Result<usize> {
        if let Some(null) = &self.null
            && let Ok(count) = send_file(null.as_fd(), file, position, len)
        {
            return Ok(count);
        }
        self.buffer.resize(BUFFER_BYTES, 0);
        file.read_at(&mut self.buffer[..len.min(BUFFER_BYTES)], position)
    }
}

impl Default for Loader {
    fn default() -> Self {
        Self::new()
    }
}

#[test]
fn a_range_past_the_end_fails_with_and_without_the_device() {
    let file = tempfile::tempfile().unwrap();
    file.set_len(300_000).unwrap();
    for mut loader in [Loader::new(), Loader { null: None, buffer: Vec::new() }] {
        loader.load(&file, 1..300_000).unwrap();
        let error = loader.load(&file, 1..300_001).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
