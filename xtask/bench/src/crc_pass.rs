//! The baseline for `verify` and recovery: reads logs in chunks and computes each chunk's CRC.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread::ScopedJoinHandle;

use anyhow::{Context as _, Result};

/// Bytes per `pread`.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// The file name of the measured segment.
pub(super) const LOG: &str = "00000000000000000000.log";

/// A CRC-32C implementation: Alluvium's or the `crc32c` crate's.
pub(super) type Crc = fn(&[u8]) -> u32;

/// Returns `len` bytes of `buffer` that start at a page boundary. On Zen 3, the kernel copies five
/// times slower to an address a few bytes past the source's page offset, as in a large new `Vec`.
pub(super) fn page_aligned(buffer: &mut Vec<u8>, len: usize) -> &mut [u8] {
    buffer.resize(len + 4_096, 0);
    let start = buffer.as_ptr().align_offset(4_096);
    &mut buffer[start..start + len]
}

/// Sums the CRCs of the chunks in `at..end`, which must be within the file.
pub(super) fn read_range(file: &File, mut at: u64, end: u64, crc: Crc) -> Result<u64> {
    let (mut buffer, mut sum) = (Vec::new(), 0);
    let chunk = page_aligned(&mut buffer, CHUNK_BYTES);
    while at < end {
        let want = usize::try_from((end - at).min(CHUNK_BYTES as u64))?;
        file.read_exact_at(&mut chunk[..want], at).context("cannot read a log")?;
        sum += u64::from(crc(&chunk[..want]));
        at += want as u64;
    }
    Ok(sum)
}

/// Joins the threads and sums their results.
pub(super) fn sum(readers: Vec<ScopedJoinHandle<'_, Result<u64>>>) -> Result<u64> {
    readers.into_iter().map(|reader| reader.join().expect("a reader does not panic")).sum()
}

/// Flips a bit among the records in the middle of a log.
pub(super) fn corrupt(log: &Path) -> Result<()> {
    let mut bytes = fs::read(log).context("cannot read a log")?;
    let middle = bytes.len() / 2 + 1_000;
    bytes[middle] ^= 1;
    fs::write(log, bytes).context("cannot write a log")
}
