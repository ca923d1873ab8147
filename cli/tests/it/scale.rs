//! The I/O of the commands grows with the partitions, and a bucket's overhead with the kept runs.

use std::process::Command;
use std::time::Duration;

use crate::fixture::{Host, POINTS, STARTS, batch, file, requires};

/// Returns the bytes that each command line reads and writes on a node with `count` partitions.
fn io_bytes(count: usize) -> Vec<(String, u64)> {
    let (host, topic) = (Host::new(), "t".repeat(200));
    host.remove("d/t-0");
    (0..count).for_each(|it| {
        host.write(&format!("d/{topic}-{it}/{:020}.log", 0), [batch(0), batch(1)].concat());
    });
    let entries: Vec<_> = (0..count).map(|it| format!("{topic} {it} 1\n")).collect();
    for name in [POINTS, STARTS] {
        host.write(name, format!("0\n{count}\n{}", entries.concat()));
    }
    let mut found = Vec::new();
    for line in [
        "backup d b",
        "backup d b --keep 1",
        "restore b --node r --accept missing-evidence",
        "verify d",
        "map d --backup b",
        "recover --all d",
        "retain r --set retention.ms=1 --set cleanup.policy=delete",
    ] {
        // The commands do not cache a file that has just changed.
        std::thread::sleep(Duration::from_millis(50));
        let script = format!("\"$0\" {line} >/dev/null && head -2 /proc/$$/io");
        let mut shell = Command::new("sh");
        let output = shell
            .args(["-c", &script, env!("CARGO_BIN_EXE_alluvium")])
            .current_dir(host.0.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        let counters =
            str::from_utf8(&output.stdout).unwrap().lines().filter_map(|it| it.split_once(' '));
        found.extend(counters.map(|it| (format!("{line}: {}", it.0), it.1.parse().unwrap())));
    }
    found
}

#[test]
fn ten_times_the_partitions_cost_at_most_twelve_times_the_io() {
    if requires("I/O accounting", std::path::Path::new("/proc/self/io").exists()) {
        for ((name, few), (_, many)) in io_bytes(10).into_iter().zip(io_bytes(100)) {
            assert!(many <= 12 * few, "{name} {few} and {many}");
        }
    }
}

#[test]
fn small_parts_do_not_accumulate() {
    let host = Host::new();
    for offset in 9..70 {
        host.edit(&file(6, "log"), |log| log.extend(batch(offset)));
        host.exits(0, "backup d b --keep 1");
        assert!(host.objects("log").len() <= 14);
    }
    assert_eq!(host.export("b"), host.export("d/t-0"));
}
