//! Repairs to the setup of the last release's tests. Empty the list after each release.
//!
//! A patch changes no assertion, so unlike a test in `CORRECTED`, the test must still pass.

use xtask::patch::Patch;

pub(super) fn all() -> Vec<Patch> {
    // The mock leader must serve two connections, because an in-sync replica has its own.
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
