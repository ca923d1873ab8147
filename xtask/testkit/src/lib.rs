//! Helpers that the tests of several crates share. Each panics on failure.
#![expect(clippy::missing_panics_doc, clippy::must_use_candidate, reason = "only tests use these")]

pub mod child;
mod fork;
pub mod heap;
mod memory;
mod recorder;
mod samples;
#[cfg(target_os = "linux")]
pub mod seccomp;
mod spans;
pub mod strace;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use fork::Fork;
pub use memory::memory_dir;
pub use recorder::Values;
pub use samples::{at_offset, one_record, three_batches};
pub use spans::traced;

/// Reports that a test lacks a prerequisite, such as `java`, `mount` or `strace`.
///
/// Fails the test instead if `TESTKIT_REQUIRE` lists `need`, as it does in CI.
#[track_caller]
#[expect(clippy::print_stderr, reason = "reports why the test is skipped")]
pub fn skip_without(need: &str, reason: &str) {
    let required = std::env::var("TESTKIT_REQUIRE").unwrap_or_default();
    assert!(required.split(',').all(|it| it != need), "TESTKIT_REQUIRE has {need}, but {reason}");
    eprintln!("skipped: {reason}");
}

/// Polls a future on this thread until it resolves. The type parameter names its output.
pub fn block_on<T>(future: impl IntoFuture<Output = T>) -> T {
    pollster::block_on(future)
}

/// Decodes hexadecimal digits. Whitespace and `|` may separate them.
pub fn hex(text: &str) -> Vec<u8> {
    let digits = text.replace(|it: char| it.is_whitespace() || it == '|', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Waits up to `SECONDS` for a condition.
#[track_caller]
pub fn within<const SECONDS: u64>(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(SECONDS);
    while !condition() {
        assert!(Instant::now() < deadline, "the condition never held");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Waits up to a minute for a condition.
#[track_caller]
pub fn eventually(condition: impl FnMut() -> bool) {
    within::<60>(condition);
}

/// Returns the sorted names in a directory.
pub fn names(dir: impl AsRef<Path>) -> Vec<String> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(Result::unwrap).map(name).collect();
    names.sort();
    names
}

/// Returns the sorted paths of all files below a directory.
pub fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths
        .flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] })
        .collect();
    files.sort();
    files
}

/// Copies the files for which `keep` holds, except those that a background task renames meanwhile.
pub fn copy_dir(from: &Path, to: &Path, keep: fn(&str) -> bool) {
    copy_entries(from, to, keep).unwrap();
}

fn copy_entries(from: &Path, to: &Path, keep: fn(&str) -> bool) -> std::io::Result<()> {
    let mut entries = fs::read_dir(from)?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    fs::create_dir_all(to)?;
    for entry in entries.iter().filter(|it| keep(&it.file_name().to_string_lossy())) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        let copied = if from.is_dir() {
            copy_entries(&from, &to, keep)
        } else {
            fs::copy(from, to).map(drop)
        };
        copied.or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(()) } else { Err(it) })?;
    }
    Ok(())
}

/// Inverts the bits of `mask` in one byte of a file.
pub fn flip(path: &Path, position: usize, mask: u8) {
    let mut bytes = fs::read(path).unwrap();
    bytes[position] ^= mask;
    fs::write(path, bytes).unwrap();
}

/// Inverts the last bit of a file, which corrupts the last batch of a segment.
pub fn flip_last(path: &Path) {
    flip(path, usize::try_from(fs::metadata(path).unwrap().len()).unwrap() - 1, 1);
}

/// Appends to the file `path` until its file system is full. Use it only on a test's own mount.
pub fn fill_disk(path: &Path) {
    let mut filler = fs::File::options().append(true).create(true).open(path).unwrap();
    while std::io::Write::write_all(&mut filler, &[1; 4096]).is_ok() {}
}

/// Returns how many of this process's descriptors refer to files below `dir`.
pub fn open_files(dir: &Path) -> usize {
    let links = fs::read_dir("/proc/self/fd").unwrap().map(|it| fs::read_link(it.unwrap().path()));
    links.flatten().filter(|target| target.starts_with(dir)).count()
}
