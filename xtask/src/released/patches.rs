//! Repairs to the setup of the last release's tests. Empty the list after each release.
//!
//! A patch changes no assertion, so unlike a test in `CORRECTED`, the test must still pass.

use xtask::patch::Patch;

pub(super) fn all() -> Vec<Patch> {
    vec![
        // The guide's server had one more dependency.
        Patch {
            file: "xtask/long-poll/Cargo.toml",
            old: "[dependencies]\n",
            new: "[dependencies]\nalluvium-record-format.workspace = true\n".into(),
        },
        // Frequent maintenance syncs the log as idle, if the test's thread is delayed.
        Patch {
            file: "store/tests/it/configs.rs",
            old: "open_busy(&dir);\n    let log = store.log_with(\"log\", Config::new().flush_i",
            new: r#"Store::options().durability(alluvium_store::Durability::Buffered).open(&dir);
                let store = store.unwrap();
                let log = store.log_with("log", Config::new().flush_i"#
                .into(),
        },
        // On a busy machine, the first logs become idle before the store has enough to list them.
        Patch {
            file: "store/tests/it/idle.rs",
            old: r#"create(&store, 30);
        eventually(|| {
            fs::read_to_string(files::IDLE_LOGS).is_ok_and(|it| it.matches("log")"#,
            new: r#"{
                    (0..30).for_each(|it| drop(store.log(&format!("log{it}")).unwrap()));
                    create(&store, 30)
                };
                eventually(|| {
                    fs::read_to_string(files::IDLE_LOGS).is_ok_and(|it| it.lines()
                        .filter(|line| line.split(' ').nth(4) == Some("4"))"#
                .into(),
        },
        // Only a segment that changes needs space.
        Patch {
            file: "cleaner/tests/it/disk_space.rs",
            old: "log_of(&[&keys]);\n    let (before",
            new: r#"log_of(&[&(keys + "a")]); let (before"#.into(),
        },
        // Preallocation starts at 16 MiB.
        Patch {
            file: "segment/tests/it/preallocation.rs",
            old: "active.next_offset().get(), &[1000], 100_000",
            new: "active.next_offset().get(), &[1000], 800_000".into(),
        },
        Patch {
            file: "broker/tests/it/slow_disk.rs",
            old: r#"assert_responsive("fallocate", (0, extension), |client| {"#,
            new: r#"assert_responsive("fallocate", (0, extension), |client| {
                for _ in (0..26).filter(|_| extension == "log") {
                    client.append("slow", &[&"v".repeat(600_000)]);
                }"#
            .into(),
        },
    ]
}
