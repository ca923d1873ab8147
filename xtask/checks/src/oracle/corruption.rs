//! Creates copies of partitions, each with one kind of corruption.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;
use xtask::workspace::{entries, name, segments};
use xtask_rig::kafka::copy_tree;

/// The name of a corruption and the function that applies it to a segment.
type Damage = (&'static str, fn(&mut Vec<u8>));

const DAMAGES: [Damage; 6] = [
    ("flip-early", |log| flip(log, 5, 1)),
    ("flip-middle", |log| flip(log, 2, 1)),
    ("flip-late", |log| flip(log, 10, 9)),
    ("cut", |log| log.truncate(log.len() - log.len() / 7)),
    ("zero-tail", |log| log.resize(log.len() + 4_096, 0)),
    ("noise-tail", |log| log.extend((0..999_u16).map(|at| at.wrapping_mul(193).to_be_bytes()[1]))),
];

/// Writes `to/PARTITION.DAMAGE-0/` for the partitions that have few files.
pub(super) fn make(disk: &Path, to: &Path) -> Result<()> {
    for partition in entries(disk)?.into_iter().filter(|path| path.is_dir()) {
        for (damage, apply) in DAMAGES {
            let copy = to.join(format!("{}.{damage}-0", name(&partition)));
            copy_tree(&partition, &copy)?;
            for log in &segments(&copy)? {
                let mut bytes = fs::read(log)?;
                if !bytes.is_empty() {
                    apply(&mut bytes);
                    fs::write(log, bytes)?;
                }
            }
        }
    }
    Ok(())
}

/// Flips the lowest bit of the byte at the fraction `share / of` of the file.
fn flip(log: &mut [u8], of: usize, share: usize) {
    let at = log.len() / of * share;
    if let Some(byte) = log.get_mut(at) {
        *byte ^= 1;
    }
}
