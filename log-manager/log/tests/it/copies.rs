//! What a replicated log and an only copy show after a crash.

use alluvium_log::hosting::LogState;
use alluvium_log::{Copies, Durability, Log};

use crate::disk::{Disk, append_records};

/// Appends three records and stops like a killed process, whose stored high watermark lags.
fn crash(disk: &Disk, log: Log) {
    let state = disk.file(LogState::FILE_NAME);
    append_records(&log, 3);
    drop(log);
    disk.put(&[(LogState::FILE_NAME, &state)]);
}

fn shown(log: &Log) -> (Copies, i64) {
    (log.copies(), log.high_watermark().get())
}

#[test]
fn an_only_copy_shows_its_durable_records_until_it_is_declared_replicated() {
    for is_formatted in [false, true] {
        let disk = Disk::new();
        if is_formatted {
            disk.put(&[("../meta.properties", b"version=1\nnode.id=1\ncluster.id=c")]);
        }
        crash(
            &disk,
            disk.options()
                .copies(Copies::Sole)
                .durability(Durability::PageCache)
                .open(disk.dir())
                .unwrap(),
        );
        let log = disk.undeclared().open(disk.dir()).unwrap();
        assert_eq!((shown(&log), log.durable_offset().get()), ((Copies::Sole, 3), 3));
        drop(log);
        crash(&disk, disk.options().copies(Copies::Replicated).open(disk.dir()).unwrap());
        assert_eq!(shown(&disk.undeclared().open(disk.dir()).unwrap()), (Copies::Undeclared, 3));
    }
}

#[test]
fn the_config_of_a_store_does_not_make_a_standalone_log_an_only_copy() {
    let disk =
        Disk::with(|it| it.flush_ms(1000).max_message_bytes(16 << 20).file_delete_delay_ms(0));
    crash(&disk, disk.open_unclean());
    assert_eq!(shown(&disk.open_unclean()), (Copies::Replicated, 0));
}
