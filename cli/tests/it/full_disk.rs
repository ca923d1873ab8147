//! `retain` frees space on a full disk, also after the crash that a full disk causes.

use std::process::Command;

use crate::fixture::{Host, file, requires};

#[test]
fn retain_deletes_sealed_segments_and_leaves_a_torn_tail_to_recovery() {
    let host = Host::new();
    host.crash();
    let size = || host.path(&file(6, "log")).metadata().unwrap().len();
    let before = size();
    // The torn bytes do not count towards the limit.
    host.exits(0, &format!("retain --set retention.bytes={before} --set cleanup.policy=delete d"));
    assert_eq!(host.offsets("d/t-0")[0], 3);
    host.exits(0, "retain --set retention.ms=1 --set cleanup.policy=delete d");
    assert_eq!(size(), before);
    host.exits(1, "recover d");
    host.exits(0, "verify d");
    assert_eq!(host.offsets("d/t-0"), [6, 7, 8]);
}

/// Runs a script with a 4 MiB tmpfs at `m`, mounted in a private namespace.
fn on_tmpfs(host: &Host, script: &str) -> std::io::Result<std::process::Output> {
    let script = format!("set -e; mkdir -p m; mount -t tmpfs -o size=4m none m; {script}");
    let args = ["-rm", "sh", "-c", &script, env!("CARGO_BIN_EXE_alluvium")];
    Command::new("unshare").args(args).current_dir(host.0.path()).output()
}

#[test]
fn retain_works_without_a_single_free_block() {
    let probe = on_tmpfs(&Host::new(), "true");
    if !requires("a mount namespace", probe.is_ok_and(|output| output.status.success())) {
        return;
    }
    for (has_crashed, limit, left) in [(true, "bytes", 3), (false, "bytes", 3), (false, "ms", 0)] {
        let host = Host::new();
        // Sorts first, has no sealed segment to free, and needs space for its indexes.
        host.write("d/a-0/00000000000000000000.log", crate::fixture::batch(0));
        if has_crashed {
            host.crash();
        }
        let script = format!(
            "cp -r d m; ! cat /dev/zero > m/fill; \"$0\" retain --set retention.{limit}=1 m/d \
             --set cleanup.policy=delete; \
             cp -r m/d after"
        );
        let output = on_tmpfs(&host, &script).unwrap();
        assert!(output.status.success(), "{has_crashed} {limit}: {output:?}");
        assert_eq!(host.offsets("after/t-0").len(), left);
        host.exits(has_crashed.into(), "recover after");
        host.exits(0, "verify after");
    }
}

#[test]
fn retain_clears_the_free_space_finding() {
    let host = Host::new();
    if !requires("a mount namespace", on_tmpfs(&host, "true").is_ok_and(|it| it.status.success())) {
        return;
    }
    host.edit(&file(0, "log"), |log| log.resize(3 << 20, 0));
    let doctor = "\"$0\" doctor --root none --set segment.bytes=1048576 --ignore tiny-segments m/d";
    let script = format!(
        "cp -r --sparse=never d m; {doctor} | grep ^free-space; \
         \"$0\" retain --set cleanup.policy=delete --set retention.bytes=1 m/d/t-0; {doctor}"
    );
    let output = on_tmpfs(&host, &script).unwrap();
    assert!(output.status.success(), "{output:?}");
}
