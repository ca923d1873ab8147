//! Repairs to the setup of the last release's tests. Empty the list after each release.
//!
//! A patch changes no assertion, so unlike a test in `CORRECTED`, the test must still pass.

use xtask::patch::Patch;

pub(super) fn all() -> Vec<Patch> {
    throttles().into_iter().chain(pool_syncs()).collect()
}

/// Only the fallbacks sync a file before the pool closes it.
fn pool_syncs() -> [Patch; 4] {
    let faults = ("segment/tests/it/faults.rs", "faults");
    let races = ("segment/tests/it/pool_sync.rs", "pool_sync");
    let tests = [
        (faults, "a_written_file_is_synced_before_the_pool_closes_it() {"),
        (faults, "a_sync_that_fails_in_the_pool_is_not_forgotten() {"),
        (races, "a_flush_fails_where_a_concurrent_pool_sync_does() {"),
        (races, "a_seal_during_a_sync_of_the_pool_leaves_its_truncation_to_the_next_flush() {"),
    ];
    tests.map(|((file, module), old)| {
        let test = format!("{module}::{}", old.trim_end_matches("() {"));
        // The release's own `testkit` has no helper for this.
        let new = format!(
            r#"{old} if !alluvium_platform::is_portable() {{
                let mut child = std::process::Command::new(std::env::current_exe().unwrap());
                let ran = child.args(["--exact", "{test}"]).env("ALLUVIUM_PORTABLE", "1").output();
                let report = String::from_utf8(ran.unwrap().stdout).unwrap();
                return assert!(report.contains("ok. 1 passed"), "{{report}}");
            }}"#
        );
        Patch { file, old, new }
    })
}

/// The mock leader must serve two connections, because an in-sync replica has its own.
fn throttles() -> Vec<Patch> {
    let file = "broker/tests/it/replication/throttles.rs";
    vec![
        Patch {
            file,
            old: "let leader = &mut cluster.accept();",
            new: "let mut leaders = [None, None];
                while leaders.iter().any(Option::is_none) {
                    let mut leader = cluster.accept();
                    let asked = positions(&mut leader).1;
                    let is_in_sync = asked.contains(&(2, 0));
                    if is_in_sync || asked.contains(&(1, 0)) {
                        leaders[usize::from(is_in_sync)] = Some((leader, asked));
                    }
                }"
            .into(),
        },
        Patch {
            file,
            old: "let asked = positions(leader).1.into_iter()",
            new: "for (leader, next) in leaders.iter_mut().flatten() {
                let asked = std::mem::take(next).into_iter()"
                .into(),
        },
        Patch {
            file,
            old: "respond(leader, asked.collect());",
            new: "respond(leader, asked.collect()); *next = positions(leader).1; }".into(),
        },
    ]
}
