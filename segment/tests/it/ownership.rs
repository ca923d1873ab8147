//! Owner, group and mode of new files. Only a run as root exercises a foreign owner.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;

use alluvium_record_format::{Offset, ProducerId};
use alluvium_segment::{
    ActiveSegment, DirLock, FileKind, FilePool, Io, LOCK_FILE, PartitionDir, Suffix, ownership,
};
use alluvium_sparse_index::AbortedTxn;
use testkit::three_batches;

use crate::support::{Fixture, birth, every_batch};

fn owner(path: &Path) -> (u32, u32) {
    let metadata = path.metadata().unwrap();
    (metadata.uid(), metadata.gid())
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

/// Sets the mode and, if this process may, the owner. Returns whether the owner was set.
#[expect(clippy::print_stdout, reason = "reports the reduced coverage of an unprivileged run")]
fn assign(path: &Path, uid: u32, mode: u32) -> bool {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    let changed = chown(path, Some(uid), Some(4322));
    changed.inspect_err(|error| println!("testing as the current user only: {error}")).is_ok()
}

#[test]
fn new_files_and_directories_belong_to_the_owner_of_their_parent() {
    let home = tempfile::tempdir().unwrap();
    assign(home.path(), 4321, 0o750);
    let (log_dir, partition) = (home.path().join("data"), home.path().join("data/t-0/"));
    ownership::create_dir_all(&partition).unwrap();
    let lock = DirLock::acquire(&log_dir).unwrap();
    let dir = PartitionDir::open(&partition, &lock, &FilePool::new(4)).unwrap();
    let zero = Offset::new(0);
    let mut active = ActiveSegment::create(&dir, zero, every_batch(), birth()).unwrap();
    active.append(&three_batches()).unwrap();
    let segment = active.seal().unwrap();
    segment.append_aborted(AbortedTxn::new(ProducerId::new(7), zero, zero, zero)).unwrap();
    let files = FileKind::SEGMENT.map(|kind| segment.path(kind));
    for path in files.into_iter().chain([log_dir.join(LOCK_FILE), log_dir, partition]) {
        assert_eq!(owner(&path), owner(home.path()), "{path:?}");
        assert_eq!(mode(&path) & 0o600, 0o600, "{path:?}");
    }
}

#[test]
fn a_volume_shared_through_its_group_stays_group_writable() {
    let volume = tempfile::tempdir().unwrap();
    let required = if assign(volume.path(), 0, 0o770) { 0o660 } else { 0o600 };
    let path = volume.path().join("t-0/file");
    ownership::create_dir(path.parent().unwrap()).unwrap();
    ownership::create_new(&path).unwrap();
    assert_eq!((owner(&path), mode(&path) & required), (owner(volume.path()), required));
}

#[test]
fn a_replacement_keeps_the_owner_group_and_mode() {
    let fixture = Fixture::new();
    let old = fixture.create(0, every_batch()).seal().unwrap();
    let kinds = [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex];
    for kind in kinds {
        assign(&old.path(kind), 4321, 0o660);
    }
    let create = ActiveSegment::create_suffixed;
    let new = create(&fixture.dir, Offset::new(0), Suffix::Cleaned, every_batch(), birth());
    let new = new.unwrap().seal().unwrap();
    for kind in kinds {
        assert_eq!(
            (owner(&new.path(kind)), mode(&new.path(kind))),
            (owner(&old.path(kind)), 0o660)
        );
    }

    let (checkpoint, temporary) = (fixture.path("checkpoint"), fixture.path("checkpoint.tmp"));
    fixture.put("checkpoint", b"");
    assign(&checkpoint, 4321, 0o440);
    Io::new().open_or_create(&temporary).unwrap();
    assert_eq!((owner(&temporary), mode(&temporary)), (owner(&checkpoint), 0o440));
}

#[test]
fn the_target_of_a_symlink_is_never_created_or_given_away() {
    let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let me = owner(outside.path());
    assign(dir.path(), 4321, 0o755);
    let (link, target) = (dir.path().join("file"), outside.path().join("file"));
    symlink(&target, &link).unwrap();
    assert!(ownership::open_or_create(&link).is_err());
    assert!(!target.exists());
    fs::write(&target, b"").unwrap();
    ownership::open_or_create(&link).unwrap();
    symlink(outside.path(), dir.path().join("t-0")).unwrap();
    ownership::create_dir_all(&dir.path().join("t-0")).unwrap();
    assert_eq!([owner(&target), owner(outside.path())], [me, me]);
}
