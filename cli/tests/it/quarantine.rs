//! Recovery keeps the valid data that it removes, and `salvage` restores it.

use crate::fixture::{Host, batch, file};

/// Corrupts offset 1 and recovers, which truncates the log there.
fn truncated() -> Host {
    let host = Host::new();
    host.edit(&file(0, "log"), |log| log[batch(0).len() + 70] ^= 1);
    assert!(host.exits(1, "recover --all --dry-run d").text().contains("would quarantine"));
    assert!(host.exits(1, "recover --all d").text().contains("`alluvium salvage d/t-0 OUT`"));
    assert_eq!(host.offsets("d/t-0"), [0]);
    host
}

#[test]
fn doctor_reports_the_quarantine_until_it_is_salvaged() {
    let host = truncated();
    let is_reported =
        || host.json("doctor --json --root none d").iter().any(|line| line["id"] == "quarantine");
    assert!(is_reported());
    host.exits(1, "salvage d/t-0 out/t-0");
    host.remove("d/t-0");
    host.rename("out/t-0", "d/t-0");
    assert_eq!(host.offsets("d/t-0"), [0, 2, 3, 4, 5, 6, 7, 8]);
    assert!(!is_reported());
    host.exits(0, "verify d");
}

#[test]
fn quarantined_batches_are_not_mixed_into_a_log_that_has_moved_on() {
    let host = truncated();
    host.edit(&file(0, "log"), |log| log.extend([batch(1), batch(2)].concat()));
    assert!(host.exits(1, "salvage d/t-0 new/t-0").stderr.contains("--quarantine-only"));
    assert_eq!(host.offsets("new/t-0"), [0, 1, 2]);
    host.exits(1, "salvage --quarantine-only d/t-0 old/t-0");
    assert_eq!(host.offsets("old/t-0"), [2, 3, 4, 5, 6, 7, 8]);
    host.refuses("salvage --quarantine-only old/t-0 none/t-0", "no quarantine files");
}

#[test]
fn an_invalid_swap_file_replaces_nothing() {
    for swap in [&[][..], &batch(0)[..40], &[0; 500]] {
        let host = Host::new();
        host.write(&file(0, "log.swap"), swap);
        host.exits(1, "recover d");
        assert_eq!(host.offsets("d/t-0").len(), 9);
    }
}
