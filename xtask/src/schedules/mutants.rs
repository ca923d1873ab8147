//! Concurrency mutants, such as reordered stores or a missing fence. Each must fail its
//! model-checked test, which shows that the test is effective.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use xtask::patch::{Patch, confirm_catch, copy_sources};
use xtask::workspace;

use super::{Checked, INDEX, LOG, SEGMENT, one_test};

/// A text replacement in one source file.
struct Mutant {
    name: &'static str,
    checked: Checked,
    file: &'static str,
    right: &'static str,
    wrong: &'static str,
    /// The test that must fail.
    found_by: &'static str,
}

const LOOKUPS: &str = "published::schedules::\
    reads_are_consistent_across_truncation";

const ENTRIES: &str = "published::schedules::\
    a_verified_mark_does_not_apply_to_a_replacement_entry";

const SIZES: &str = "published::schedules::\
    a_reader_sees_the_published_bytes_or_detects_a_new_generation";

const MUTANTS: [Mutant; 13] = [
    Mutant {
        name: "a lookup misses a concurrent index truncation",
        checked: INDEX,
        file: "sparse-index/src/published.rs",
        right: "generation: state.generation.wrapping_add(1)",
        wrong: "generation: state.generation",
        found_by: LOOKUPS,
    },
    Mutant {
        name: "reused index words become visible before the new state",
        checked: INDEX,
        file: "sparse-index/src/published.rs",
        right: "        fence(Ordering::Release);\n",
        wrong: "",
        found_by: LOOKUPS,
    },
    Mutant {
        name: "index words become visible after their count",
        checked: INDEX,
        file: "sparse-index/src/published.rs",
        right: "self.0.store(next.pack(), Ordering::Release);\n    }\n\n    /// Reduces",
        wrong: "self.0.store(next.pack(), Ordering::Relaxed);\n    }\n\n    /// Reduces",
        found_by: LOOKUPS,
    },
    Mutant {
        name: "an index read is reordered after the generation check",
        checked: SEGMENT,
        file: "segment/src/published.rs",
        right: "        fence(Ordering::Acquire);\n",
        wrong: "",
        found_by: ENTRIES,
    },
    Mutant {
        name: "a truncation becomes visible before the new generation",
        checked: SEGMENT,
        file: "segment/src/published.rs",
        right: "        fence(Ordering::Release);\n",
        wrong: "",
        found_by: ENTRIES,
    },
    Mutant {
        name: "a verified entry stays verified in later generations",
        checked: SEGMENT,
        file: "segment/src/verified_entries.rs",
        right: "found >> u32::BITS == u64::from(generation) && found & bit != 0",
        wrong: "found & bit != 0",
        found_by: ENTRIES,
    },
    Mutant {
        name: "verified entries carry over into the next generation",
        checked: SEGMENT,
        file: "segment/src/verified_entries.rs",
        right: "{ found } else { tag };",
        wrong: "{ found } else { found & u64::from(u32::MAX) | tag };",
        found_by: ENTRIES,
    },
    Mutant {
        name: "the size becomes visible before the data",
        checked: SEGMENT,
        file: "segment/src/published.rs",
        right: "self.size.store(size, Ordering::Release);",
        wrong: "self.size.store(size, Ordering::Relaxed);",
        found_by: SIZES,
    },
    Mutant {
        name: "readers see data past the log end offset",
        checked: LOG,
        file: "log-manager/log/src/log/read/fetch.rs",
        right: "let position = segments.end();",
        wrong: "let position = \
                alluvium_record_format::Position::new(segments.active().size_bytes());",
        found_by: "schedules::readers::\
                   a_reader_during_appends_and_rolls_sees_every_record_once_and_in_order",
    },
    Mutant {
        name: "a waiter checks the version before registering",
        checked: LOG,
        file: "log-manager/log/src/notify.rs",
        right: "        self.waiter_count.fetch_add(1, Ordering::SeqCst);\n        let mut guard",
        wrong: "        let mut guard",
        found_by: "schedules::waiting::a_change_wakes_every_thread_that_waits_for_it",
    },
    Mutant {
        name: "an fsync counts despite a concurrent truncation",
        checked: LOG,
        file: "log-manager/log/src/log/write/truncation.rs",
        right: "shared.flusher.lower_flushed(offset);\n        self.truncate_epochs",
        wrong: "self.truncate_epochs",
        found_by: "schedules::commits::\
                   the_recovery_point_never_passes_the_log_end_during_a_truncation",
    },
    Mutant {
        name: "close does not wait for background tasks",
        checked: LOG,
        file: "log-manager/log/src/log/tasks/in_flight.rs",
        right: "while state.running > 0 {",
        wrong: "while state.running > 1 {",
        found_by: "schedules::waiting::close_returns_only_after_concurrent_work_ends",
    },
    Mutant {
        name: "a read does not retry after its segment is deleted",
        checked: LOG,
        file: "log-manager/log/src/log/read/fetch.rs",
        right: "if !is_gone || Arc::ptr_eq",
        wrong: "if is_gone || Arc::ptr_eq",
        found_by: "schedules::readers::\
                   a_reader_during_a_replacement_sees_all_old_records_or_the_new_ones",
    },
];

/// More schedules than a normal run, so that every seed in use catches every mutant.
const COUNT: u64 = 4000;

/// Builds each mutant in a copy of the sources, and fails if one survives.
pub(super) fn run() -> Result<()> {
    let home = workspace::scratch().join("schedules");
    let (tree, target) = (home.join("tree"), home.join("target"));
    copy_sources(&tree)?;
    let mut controlled = BTreeSet::new();
    for mutant in MUTANTS.iter().filter(|it| controlled.insert(it.found_by)) {
        let program = mutant.checked.build(&tree, &target)?;
        let control = workspace::output(&mut one_test(&program, mutant.found_by, COUNT, 1));
        confirm_catch(mutant.name, control.map(drop))?;
    }
    let mut missed = Vec::new();
    for (mutant, patch) in MUTANTS.iter().zip(patches()) {
        let original = patch.apply(&tree)?;
        let found = mutant
            .checked
            .build(&tree, &target)
            .and_then(|program| mutant.checked.finds(&program, mutant.found_by, COUNT, 1));
        fs::write(tree.join(patch.file), original)?;
        let found = found.with_context(|| mutant.name.to_owned())?;
        println!("{:<7} {}", if found { "found" } else { "MISSED" }, mutant.name);
        if !found {
            missed.push(mutant.name);
        }
    }
    ensure!(missed.is_empty(), "surviving mutants: {}", missed.join("; "));
    println!("schedules: all {} mutants caught", MUTANTS.len());
    Ok(())
}

/// Returns the patch of each mutant. They are applied one at a time.
pub(crate) fn patches() -> Vec<Patch> {
    let patch = |&Mutant { file, right, wrong, .. }| Patch { file, old: right, new: wrong.into() };
    MUTANTS.iter().map(patch).collect()
}
