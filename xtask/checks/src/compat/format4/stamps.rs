//! Makes the key indexes and the idle list of a copied store current again.
//!
//! Both identify files by inode and time, so a store ignores them in a copy. An upgrade in place
//! uses them. This code follows `docs/format/` and must not change with the product.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use alluvium_recovery::checked_lines;
use alluvium_segment::files::{IDLE_LOGS, KEY_INDEX};
use anyhow::{Result, ensure};
use crc32c::{crc32c, crc32c_append};
use fs_err as fs;
use xtask::workspace;

const HEADER_BYTES: usize = 68;
const BLOCK_ENTRIES: usize = 64;

/// Returns each sealed segment of the log `keyed`, with the path of its key index.
pub(super) fn key_indexes(store: &Path) -> Result<Vec<(PathBuf, PathBuf)>> {
    let mut sealed = workspace::segments(&store.join("keyed-0"))?;
    sealed.pop();
    let with_index = |segment: PathBuf| {
        let base = workspace::name(&segment.with_extension(""));
        let index = segment.with_file_name(format!("{KEY_INDEX}-{base}"));
        (segment, index)
    };
    Ok(sealed.into_iter().map(with_index).collect())
}

/// Replaces the inode and the modification time in each key index, and updates its CRCs.
pub(super) fn renew_key_indexes(store: &Path) -> Result<()> {
    for (segment, index) in key_indexes(store)? {
        let (file, mut bytes) = (fs::metadata(segment)?, fs::read(&index)?);
        ensure!(bytes.starts_with(b"ALVKEYS1"), "{} is not a key index", index.display());
        bytes[24..32].copy_from_slice(&file.ino().to_be_bytes());
        bytes[32..40].copy_from_slice(&file.mtime().to_be_bytes());
        bytes[40..44].copy_from_slice(&u32::try_from(file.mtime_nsec())?.to_be_bytes());
        let entries = u32::from_be_bytes(bytes[60..64].try_into()?) as usize;
        let words = u32::from_be_bytes(bytes[64..68].try_into()?) as usize;
        let blocks = (0..entries).step_by(BLOCK_ENTRIES);
        let blocks = blocks.map(|first| 16 * BLOCK_ENTRIES.min(entries - first));
        let (seed, mut position) = (crc32c(&bytes[..HEADER_BYTES]), 0);
        for len in [HEADER_BYTES, 4 * blocks.len(), 8 * words].into_iter().chain(blocks) {
            let (section, rest) = bytes[position..].split_at_mut(len);
            let crc = crc32c_append(crc32c_append(seed, &(position as u64).to_be_bytes()), section);
            rest[..4].copy_from_slice(&crc.to_be_bytes());
            position += len + 4;
        }
        fs::write(&index, bytes)?;
        // A rebuilt index has the same bytes, so only its time reveals it.
        std::fs::File::open(index)?.set_modified(std::time::UNIX_EPOCH)?;
    }
    Ok(())
}

/// Replaces the file digest in the lines of the `idle-` logs. The other logs may have changed after
/// their last line.
pub(super) fn renew_idle_list(store: &Path) -> Result<()> {
    let (path, mut lines) = (store.join(IDLE_LOGS), Vec::new());
    for line in checked_lines::parse::<9>(&fs::read(&path)?) {
        let mut line = line.map(str::to_owned);
        if line[0].starts_with("idle-") {
            line[1] = digest(&store.join(format!("{}-0", line[0])))?.to_string();
        }
        lines.push(line.join(" "));
    }
    Ok(fs::write(path, checked_lines::encode(lines))?)
}

fn digest(partition: &Path) -> Result<u64> {
    let of_file = |path: &PathBuf| {
        let file = fs::metadata(path)?;
        let [seconds, nanoseconds] = [file.ctime(), file.ctime_nsec()].map(i64::cast_unsigned);
        let fields = [file.ino(), file.len(), seconds, nanoseconds].map(u64::to_be_bytes);
        let name = crc32c(workspace::name(path).as_bytes());
        Ok(u64::from(crc32c_append(name, fields.as_flattened())))
    };
    workspace::entries(partition)?.iter().map(of_file).sum()
}
