//! Offers `.deleted` files that no open log tracks to a write that finds the disk full.
//!
//! A load unlinks them, but a host writes before that, and may load another log first.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_platform::reclaim::{Expired, Offer};
use alluvium_segment::{FileKind, Io, SegmentFileName, Suffix};

/// Lets a write that finds the disk of `dir` full unlink the `.deleted` files of `partitions`.
///
/// A host holds the offer while it opens or closes logs, and must hold their log directory's lock
/// meanwhile. `partitions` is called at most once, and only on a full disk. The files that a load
/// reads as evidence stay.
pub fn offer_deleted_files(
    io: &Io,
    dir: &Path,
    partitions: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static,
) -> Offer {
    Offer::new(io.volumes(dir), Arc::new(Untracked { io: io.clone(), partitions }))
}

struct Untracked<F> {
    io: Io,
    partitions: F,
}

impl<F: Fn() -> Vec<PathBuf> + Send + Sync> Expired for Untracked<F> {
    fn try_unlink(&self) -> bool {
        for partition in (self.partitions)() {
            // The partition's load tries again, and reports a failure.
            for name in unneeded(&partition).unwrap_or_default() {
                drop(self.io.remove(&partition.join(name.to_string())));
            }
        }
        // Otherwise each failed write would list every partition again.
        true
    }
}

/// Lists the `.deleted` files without which a load has the same result.
fn unneeded(partition: &Path) -> io::Result<Vec<SegmentFileName>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(partition)? {
        names.extend(entry?.file_name().to_str().and_then(SegmentFileName::parse));
    }
    // If the swap is invalid, the load quarantines its deleted sources.
    if names.iter().any(|name| name.suffix == Suffix::Swap) {
        return Ok(Vec::new());
    }
    let is_live =
        |name: &&SegmentFileName| name.kind == FileKind::Log && name.suffix == Suffix::None;
    let first = names.iter().filter(is_live).map(|name| name.offset).min();
    names.retain(|name| name.suffix == Suffix::Deleted);
    // One name below the first segment shows that the earlier segments were deleted, and not lost.
    let size = |name: &SegmentFileName| {
        partition.join(name.to_string()).metadata().map_or(u64::MAX, |it| it.len())
    };
    let below_first = names.iter().filter(|name| first.is_none_or(|first| name.offset < first));
    let witness = below_first.copied().min_by_key(size);
    names.retain(|name| Some(*name) != witness);
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_evidence_of_a_deletion_and_the_sources_of_a_swap_stay() {
        let dir = tempfile::tempdir().unwrap();
        let name = |offset: u8, rest: &str| format!("{offset:020}.{rest}");
        let create = |name, bytes| fs::write(dir.path().join(name), vec![0; bytes]).unwrap();
        create(name(0, "log.deleted"), 90);
        create(name(0, "index.deleted"), 8);
        create(name(5, "log"), 70);
        create(name(5, "timeindex.deleted"), 0);
        let mut listed = unneeded(dir.path()).unwrap();
        listed.sort();
        let listed: Vec<_> = listed.iter().map(ToString::to_string).collect();
        assert_eq!(listed, [name(0, "log.deleted"), name(5, "timeindex.deleted")]);

        create(name(0, "log.swap"), 70);
        assert_eq!(unneeded(dir.path()).unwrap(), []);
    }
}
