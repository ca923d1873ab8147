//! A dry run names every file that the real run changes.

use crate::fixture::{EPOCHS, Host, STARTS, file};

fn check(host: &Host, line: &str) {
    let before = host.state("d");
    let dry = host.run(&format!("{line} --dry-run"));
    assert!(host.state("d") == before, "{line}");
    host.exits(dry.code.unwrap(), line);
    let after = host.state("d");
    assert!(after != before, "{line}");
    for entry in before.iter().chain(&after) {
        let name = entry.0.file_name().unwrap().to_str().unwrap();
        let is_changed = !before.contains(entry) || !after.contains(entry);
        if is_changed || name.ends_with("-offset-checkpoint") {
            assert_eq!(dry.text().contains(name), is_changed, "{line}: {name}\n{}", dry.text());
        }
    }
}

#[test]
fn deletions_list_their_files_and_checkpoints() {
    for line in [
        "truncate d/t-0 --to 0",
        "truncate d/t-0 --to 3",
        "truncate d/t-0 --to 4",
        "retain --set retention.bytes=1 --set cleanup.policy=delete d",
        "retain --set retention.ms=1 --set cleanup.policy=delete d",
        "compact --set cleanup.policy=compact d/t-0",
    ] {
        check(&Host::new(), line);
        let host = Host::new();
        host.write(STARTS, "0\n1\nt 0 1\n");
        check(&host, line);
    }
}

#[test]
fn repairs_after_a_crash_list_their_files_and_checkpoints() {
    for line in [
        "recover d",
        "recover --all d",
        "retain --set retention.ms=1 --set cleanup.policy=delete d",
    ] {
        let host = Host::new();
        host.crash();
        host.write(EPOCHS, "0\n2\n1 0\n2 40\n");
        host.write("d/replication-offset-checkpoint", "0\n1\nt 0 10\n");
        host.remove(&file(3, "index"));
        check(&host, line);
    }
}
