//! A deleted value leaves every file of an idle store.

use std::sync::Arc;

use alluvium_log_manager::tasks::{Clock, ManualClock, SystemClock};
use alluvium_store::{Config, Record, Result, Store};

const SECRET: &[u8] = b"ada@example.com";

fn assert_erased(config: Config, delete: impl Fn(&Store) -> Result<()>) {
    let (dir, clock) =
        (tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(SystemClock.now())));
    let holders = || {
        let mut files = testkit::files_below(dir.path());
        // Maintenance can delete a file meanwhile.
        let has_secret = |bytes: Vec<u8>| bytes.windows(SECRET.len()).any(|it| it == SECRET);
        files.retain(|it| {
            !it.ends_with("alluvium-reserve") && std::fs::read(it).is_ok_and(has_secret)
        });
        files
    };
    let store = Store::options().clock(clock.clone()).open(&dir).unwrap();
    let users = store.log_with("users", config).unwrap();
    for value in [&b"active"[..], SECRET, b"active"] {
        users.append([Record::new(if value == SECRET { "ada" } else { "bob" }, value)]).unwrap();
    }
    assert_eq!(holders().len(), 2, "the segment and the journal have the value");
    delete(&store).unwrap();
    clock.advance_ms(8 * 86_400_000);
    store.run_maintenance().unwrap();
    assert_eq!(holders(), [""; 0].map(std::path::PathBuf::from));

    store.log("users").unwrap().append([Record::new("eve", "active")]).unwrap();
    drop(users);
    store.close().unwrap();
    let store = Store::open(&dir).unwrap();
    let users = store.log("users").unwrap();
    assert_eq!(users.records(..).last().unwrap().unwrap().key.unwrap(), b"eve");
}

#[test]
fn a_trimmed_value_is_erased() {
    assert_erased(Config::new(), |it| it.log("users")?.trim(2));
}

#[test]
fn a_value_with_a_tombstone_is_erased() {
    let tombstone = || [Record::tombstone("ada")];
    assert_erased(Config::compacted(), |it| it.log("users")?.append(tombstone()).map(drop));
}

#[test]
fn the_values_of_a_deleted_log_are_erased() {
    assert_erased(Config::new(), |it| it.delete_log("users"));
}
