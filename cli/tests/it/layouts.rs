//! Symlinked, nested, tiered, standalone and foreign-owned partitions.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use alluvium_log_manager::{Log, LogConfig};
use alluvium_record_format::Offset;
use alluvium_segment::DirLock;

use crate::disk::files;
use crate::fixture::{
    EPOCHS, Host, POINTS, REPAIRS, STARTS, abort, batch, file, requires, transactional,
};

fn symlinked() -> Host {
    let host = Host::new();
    host.rename("d/t-0", "disk2/moved");
    symlink("../disk2/moved", host.path("d/t-0")).unwrap();
    host
}

#[test]
fn a_symlinked_partition_is_covered_by_the_lock_next_to_the_link() {
    let host = symlinked();
    host.write("server", "log.dirs=d\n");
    let _broker = DirLock::acquire(&host.path("d")).unwrap();
    for line in REPAIRS.into_iter().chain(["salvage d/t-0 out/t-0"]) {
        for path in ["d/t-0", "d/t-0/", "d/t-0/.", "--config server disk2/moved"] {
            host.refuses(&line.replace("d/t-0", path), "stop the broker first");
        }
    }
}

#[test]
fn a_symlinked_partition_is_repaired_like_any_other() {
    for line in REPAIRS {
        let (linked, plain) = (symlinked(), Host::new());
        linked.exits(0, line);
        plain.exits(0, line);
        assert!(linked.state("d") == plain.state("d"), "{line}");
        assert_eq!(fs::read_dir(linked.path("disk2")).unwrap().count(), 1, "{line}");
    }
}

#[test]
fn a_dangling_partition_link_is_an_error() {
    let host = symlinked();
    host.remove("disk2");
    for line in ["verify d", "recover d", "stat d", "producers --open d"] {
        assert!(host.exits(2, line).stderr.contains("t-0"), "{line}");
    }
}

#[test]
fn a_volume_named_like_a_partition_resolves_to_its_log_directory() {
    let host = Host::new();
    host.crash();
    host.rename("d", "data-0/kafka-log0");
    assert!(host.exits(1, "verify data-0").text().contains("torn-tail"));
    host.exits(2, "truncate data-0 --to 0");
    host.exits(1, "recover data-0");
    host.exits(0, "verify data-0");
    assert_eq!(fs::read_dir(host.path("data-0")).unwrap().count(), 1);
}

const TIERED_EPOCHS: &str = "0\n2\n0 0\n1 2\n";

/// Offsets 0 to 2 exist only in remote storage.
fn tiered(has_metadata: bool) -> Host {
    let host = Host::new();
    for extension in ["log", "index", "timeindex"] {
        host.remove(&file(0, extension));
    }
    host.write(STARTS, "0\n1\nt 0 0\n");
    host.write(EPOCHS, TIERED_EPOCHS);
    if has_metadata {
        host.metadata("d", &[("remote.storage.enable", "true")]);
    }
    host
}

#[test]
fn readers_report_the_offsets_that_are_only_in_the_bucket() {
    for (line, code, texts) in [
        ("dump --format jsonl d/t-0", 2, ["0..3 may be in tiered", "0..3 are only in tiered"]),
        ("lookup d/t-0 --timestamp 1", 2, ["0..3 may be in tiered", "0..3 are only in tiered"]),
        ("stat d", 0, ["0..3 may be in tiered", "0..3 are only in tiered"]),
    ] {
        let host = tiered(false);
        host.exits(code, line).assert_stderr(texts[0]);
        host.write(STARTS, "0\n0\n");
        assert!(!host.exits(0, line).stderr.contains("tiered"), "{line}");
        host.write("d/t-0/alluvium-remote-segments", "");
        host.exits(code, line).assert_stderr(texts[1]);
    }
}

/// The broker deletes the remote segments below the log start offset.
#[test]
fn a_catalog_protects_the_log_start_whatever_the_config_says() {
    for command in [
        "recover",
        "reindex",
        "truncate --to 5",
        "retain --set cleanup.policy=delete --set retention.ms=1",
    ] {
        for flags in ["", " --set remote.storage.enable=false"] {
            let host = tiered(false);
            host.remove("d/meta.properties");
            host.write("d/t-0/alluvium-remote-segments", "");
            host.exits(0, &format!("{command}{flags} d/t-0"));
            assert_eq!(host.text(STARTS), "0\n1\nt 0 0\n", "{command}{flags}");
            assert!(host.path(&file(3, "log")).exists(), "{command}{flags}");
        }
    }
}

#[test]
fn an_import_does_not_expose_an_aborted_remote_transaction() {
    let host = Host::with_topic(&[("remote.storage.enable", "true")]);
    host.write(&file(0, "log"), [batch(0), batch(1), transactional(2)].concat());
    host.write(&file(3, "log"), [batch(3), abort(4), batch(5)].concat());
    host.run("recover --all d/t-0");
    for extension in ["log", "index", "timeindex"] {
        host.remove(&file(0, extension));
    }
    host.write("export", host.exits(0, "dump --json --lossless --local-only d/t-0").stdout);
    host.refuses("import export d/t-0 --replace", "would be read as committed");
}

#[test]
fn salvage_into_a_log_directory_keeps_the_log_start_of_remote_data() {
    let host = tiered(true);
    host.write(STARTS, "0\n1\nt 0 1\n");
    host.write("e/meta.properties", host.text("d/meta.properties"));
    host.write("e/log-start-offset-checkpoint", "0\n0\n");
    host.exits(0, "salvage d/t-0 e/t-0");
    assert_eq!(host.text("e/log-start-offset-checkpoint"), host.text(STARTS));
}

#[test]
fn no_command_moves_the_log_start_or_drops_the_epochs_of_remote_data() {
    for has_metadata in [true, false] {
        for (line, left) in [
            ("recover d", 6),
            ("recover --all d/t-0", 6),
            ("reindex d", 6),
            ("retain --set retention.ms=1 d", 6),
            ("truncate d/t-0 --to 5", 2),
            ("truncate d/t-0 --to 3", 0),
        ] {
            let host = tiered(has_metadata);
            host.exits(0, line);
            assert_eq!(host.text(STARTS), "0\n1\nt 0 0\n", "{line}");
            assert_eq!(host.text(EPOCHS), TIERED_EPOCHS, "{line}");
            assert_eq!(host.offsets("d/t-0").len(), left, "{line}");
        }
        let host = tiered(has_metadata);
        host.refuses("truncate d/t-0 --to 2", "tiered");
        host.refuses("compact --set cleanup.policy=compact d/t-0", "tiered");
        host.exits(0, "salvage d/t-0 out/t-0");
        assert_eq!(host.text("out/t-0/leader-epoch-checkpoint"), TIERED_EPOCHS);
    }
}

#[test]
fn a_standalone_log_keeps_its_log_start_offset() {
    let host = Host::new();
    host.rename("d/t-0", "app/events");
    let open = || Log::open(host.path("app/events"), LogConfig::default()).unwrap();
    let log = open();
    log.advance_high_watermark().unwrap();
    log.delete_records(Some(Offset::new(4))).unwrap();
    log.close().unwrap();
    drop(log);
    host.exits(0, "recover app/events");
    host.exits(0, "truncate app/events --to 7");
    assert_eq!(host.offsets("app/events"), [4, 5, 6]);
    assert_eq!(open().log_start_offset().get(), 4);
}

#[test]
fn repairs_by_root_keep_owner_and_group() {
    if !requires("root", rustix::process::geteuid().is_root()) {
        return;
    }
    for line in REPAIRS.into_iter().chain(["salvage d/t-0 d/u-0"]) {
        let host = Host::new();
        host.remove("d/.lock");
        host.remove(&file(3, "index"));
        let dir = host.path("d");
        for name in files(&dir).into_iter().chain([".".into(), "t-0".into()]) {
            chown(dir.join(name), Some(4000), Some(4001)).unwrap();
        }
        host.exits(0, line);
        for name in files(&dir) {
            let found = dir.join(&name).metadata().unwrap();
            assert_eq!((found.uid(), found.gid()), (4000, 4001), "{line}: {}", name.display());
        }
    }
}

#[test]
fn repairs_keep_the_mode_of_the_files_that_they_replace() {
    for line in REPAIRS {
        let host = Host::new();
        let names = [POINTS, EPOCHS, crate::fixture::MARKER, &file(0, "log"), &file(0, "index")];
        let paths = names.map(|name| host.path(name));
        // Compaction merges the segments, and keeps only what all of them allow.
        for path in paths.iter().chain(&[3, 6].map(|base| host.path(&file(base, "log")))) {
            fs::set_permissions(path, Permissions::from_mode(0o660)).unwrap();
        }
        host.exits(0, line);
        for path in paths.iter().filter(|path| path.exists()) {
            assert_eq!(
                path.metadata().unwrap().mode() & 0o777,
                0o660,
                "{line}: {}",
                path.display()
            );
        }
    }
}

#[test]
fn a_symlink_target_is_refused_while_another_process_has_a_segment_open() {
    if !requires("/proc", fs::metadata("/proc/self/fd").is_ok()) {
        return;
    }
    let host = symlinked();
    let segment = fs::File::open(host.path(&file(6, "log"))).unwrap();
    for line in REPAIRS.into_iter().chain(["salvage d/t-0 out/t-0"]) {
        host.refuses(&line.replace("d/t-0", "disk2/moved"), "is open in process");
    }
    drop(segment);
    host.exits(0, "reindex disk2/moved");
}
