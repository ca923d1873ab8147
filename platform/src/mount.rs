//! Reads the mount tables of Linux.

use std::fs;
use std::path::{Path, PathBuf};

const MOUNTS: &str = "/proc/self/mounts";

/// Returns the mount point that `/etc/fstab` lists at or above `dir`, if nothing is mounted there.
///
/// `dir` need not exist. Returns `None` if either mount table is unreadable, as outside Linux.
#[must_use]
pub fn unmounted_above(dir: &Path) -> Option<PathBuf> {
    unmounted_in(dir, &table("/etc/fstab")?, &table(MOUNTS)?)
}

/// Returns the mount point of the file system that holds `dir`, or `None` outside Linux.
#[must_use]
pub fn point_of(dir: &Path) -> Option<PathBuf> {
    let dir = resolve(&std::path::absolute(dir).ok()?);
    points(&table(MOUNTS)?).filter(|it| dir.starts_with(it)).max()
}

fn table(path: &str) -> Option<String> {
    fs::read(path).ok().map(|it| String::from_utf8_lossy(&it).into_owned())
}

fn unmounted_in(dir: &Path, fstab: &str, mounts: &str) -> Option<PathBuf> {
    let dir = resolve(&std::path::absolute(dir).ok()?);
    let is_missing = |point: &PathBuf| points(mounts).all(|mounted| mounted != *point);
    // Resolving a mounted point could block on a dead NFS server.
    let expected = points(fstab).filter(is_missing).map(|it| resolve(&it));
    // A chroot does not list its root as mounted.
    expected.filter(|point| point.parent().is_some() && dir.starts_with(point)).find(is_missing)
}

/// Returns the mount points in a table. Source: `fstab(5)`.
fn points(table: &str) -> impl Iterator<Item = PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries.filter_map(|it| it.split_whitespace().nth(1)).map(unescape).filter(|it| it.has_root())
}

/// Resolves the symlinks in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let existing =
        |base: &Path| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?));
    path.ancestors().find_map(existing).unwrap_or_else(|| path.into())
}

/// Decodes a path in a mount table, which has octal escapes for white space and backslashes.
#[must_use]
pub fn unescape(text: &str) -> PathBuf {
    let parts = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    parts.iter().fold(text.to_owned(), |text, (code, plain)| text.replace(code, plain)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_and_unmounted_ancestor_is_returned() {
        let fstab = "# a /old x\nUUID=1 / x\nb none swap\nc\t/disk\\040one/ xfs\nd /two xfs\n";
        let found = |dir: &str| unmounted_in(dir.as_ref(), fstab, "/dev/d /two xfs rw 0 0\n");
        assert_eq!(found("/disk one/kafka"), Some("/disk one".into()));
        assert_eq!(["/two/kafka", "/old", "/disk one2"].map(found), [None, None, None]);
    }
}
