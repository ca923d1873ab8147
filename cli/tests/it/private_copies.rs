//! A copy is never more open than its source, and never open to other users.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use crate::fixture::Host;

#[test]
fn a_copy_is_no_more_open_than_its_source() {
    for (source, forbidden) in [(0o600, 0o077), (0o644, 0o027)] {
        let host = Host::new();
        host.write(
            "export",
            host.exits(0, "dump --format jsonl --lossless d/t-0").text().as_bytes(),
        );
        for path in testkit::files_below(&host.path("d")).iter().chain([&host.path("export")]) {
            fs::set_permissions(path, Permissions::from_mode(source)).unwrap();
        }
        host.exits(0, "salvage d/t-0 salvaged/t-0");
        host.exits(0, "import export imported/t-0");
        host.exits(0, "backup d bucket");
        host.exits(0, "restore bucket restored");
        for copy in ["salvaged", "imported", "bucket", "restored"] {
            let has_records = |it: &_| fs::read(it).unwrap().windows(5).any(|it| it == b"value");
            let files: Vec<_> =
                testkit::files_below(&host.path(copy)).into_iter().filter(has_records).collect();
            assert!(!files.is_empty(), "{copy}");
            for path in files {
                let mode = path.metadata().unwrap().mode();
                assert_eq!(mode & forbidden, 0, "{source:o} to {mode:o}: {}", path.display());
            }
        }
    }
}
