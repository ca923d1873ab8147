//! The composition guide's redaction changes only the chosen values.

use serde_json::json;

use crate::disk::copy;
use crate::fixture::Host;

#[expect(dead_code, reason = "its `main` only parses arguments")]
#[path = "../../examples/redact.rs"]
mod program;

#[test]
fn a_redacted_partition_keeps_its_offsets_and_its_transactions() {
    for (name, key) in [("transactions-0", "r1"), ("compacted-0", "key-12"), ("trimmed-0", "k17")] {
        let host = Host(copy("disk"));
        let (dir, copy) = (format!("clean/{name}"), format!("work/{name}"));
        let export = || host.json(&format!("dump --json --lossless {dir}"));
        let mut expected = export();
        let chosen = expected.iter_mut().filter(|it| it["key"] == key && !it["value"].is_null());
        assert!(chosen.map(|it| it["value"] = json!("****")).count() > 0, "{name}");

        testkit::copy_dir(&host.path(&dir), &host.path(&copy), |_| true);
        program::redact(&host.path(&copy), key.as_bytes()).unwrap();
        host.exits(0, &format!("reindex {copy}"));
        host.remove(&dir);
        host.rename(&copy, &dir);
        host.exits(0, "verify clean");
        assert_eq!(export(), expected, "{name}");
    }
}

#[test]
fn a_log_directory_is_not_taken_for_a_partition() {
    let host = Host::new();
    let error = program::redact(&host.path("d"), b"key").unwrap_err();
    assert_eq!(error.to_string(), "not a partition directory");
}
