//! Creates the output directory and carries over the state that batches cannot rebuild.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use alluvium_record_format::Offset;
use alluvium_recovery::evidence::Ledger;
use alluvium_recovery::{FileError, read_epochs, read_snapshot, sync_directory};
use alluvium_segment::ownership::FileAccess;
use alluvium_segment::platform::sync::sync_all;
use alluvium_segment::{FileKind, Io, SegmentFileName, files, ownership};

use crate::{Partition, RepairError};

/// Creates `out` with the owner of `source`, so that the broker can use the copy, and no more open.
pub(super) fn create(source: &Path, out: &Path) -> Result<(), RepairError> {
    FileAccess::of_partition(source).create_dir(out).map_err(RepairError::io("create", out))
}

/// Ends the copy with an empty segment after `gap`, so that new records do not reuse its offsets.
pub(super) fn extend(out: &Path, gap: Range<Offset>) -> Result<(), RepairError> {
    let path = out.join(SegmentFileName::new(gap.end, FileKind::Log).to_string());
    let mut ledger = Ledger::read(&Io::new(), out)?;
    ledger.accept(gap);
    ledger.write(&Io::new(), out)?;
    ownership::open_or_create(&path).map(drop).map_err(RepairError::io("create", &path))
}

/// Copies the stored topic config and catalog, and a metadata log's snapshots and quorum state.
pub(super) fn copy_state_files(partition: &Partition, out: &Path) -> Result<(), RepairError> {
    for file in partition.others.iter().filter(|file| file.path.is_file()) {
        let is_snapshot = file.path.extension().is_some_and(|suffix| suffix == "checkpoint");
        let names = [files::STORED_CONFIG, files::REMOTE_CATALOG, files::QUORUM_STATE];
        if is_snapshot || names.iter().any(|name| file.name == *name) {
            copy_file(&file.path, &out.join(&file.name))?;
        }
    }
    sync_directory(&Io::new(), out).map_err(RepairError::File)
}

/// Copies a file with its owner and mode, and syncs the copy.
pub(crate) fn copy_file(from: &Path, to: &Path) -> Result<(), RepairError> {
    let copied = File::open(from).and_then(|mut source| {
        let mut copy = ownership::open_or_create(to)?;
        ownership::copy(&source.metadata()?, &copy)?;
        let len = io::copy(&mut source, &mut copy)?;
        copy.set_len(len)?;
        sync_all(&copy)
    });
    copied.map_err(RepairError::io("copy", from))
}

/// Starts the copy at `base` with the source's producer snapshot, if that one has a transaction
/// that starts in an earlier segment.
pub(super) fn keep_open_transactions(
    partition: &Partition,
    base: Offset,
    out: &Path,
) -> Result<(), RepairError> {
    let Some((_, file)) = partition.snapshots.iter().find(|it| it.0 == base) else { return Ok(()) };
    let producers = read_snapshot(&Io::new(), &file.path).unwrap_or_default();
    if producers.iter().all(|it| it.current_txn_first_offset.is_none()) {
        return Ok(());
    }
    let [snapshot, log] = [FileKind::Snapshot, FileKind::Log]
        .map(|kind| out.join(SegmentFileName::new(base, kind).to_string()));
    copy_file(&file.path, &snapshot)?;
    ownership::open_or_create(&log).map(drop).map_err(RepairError::io("create", &log))
}

/// Restores the leader epochs below the first local segment of a tiered partition.
pub(super) fn keep_remote_epochs(partition: &Partition, out: &Path) -> Result<(), FileError> {
    let Some((first, _)) = partition.logs().next() else { return Ok(()) };
    let mut remote = read_epochs(&Io::new(), &partition.path)?;
    remote.retain(|entry| entry.start_offset < first.base);
    crate::install::prepend_epochs(&remote, out)
}
