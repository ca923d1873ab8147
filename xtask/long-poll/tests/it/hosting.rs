//! `Log` shows only what its users call, and the API reference shows every public item.

use std::fs;
use std::process::Command;

use crate::growth::{public_methods, root};

#[test]
fn a_log_has_at_most_75_methods() {
    let files = testkit::files_below(&root().join("log-manager/log/src"));
    let sources = files.into_iter().map(|it| fs::read_to_string(it).unwrap());
    let methods: Vec<_> = sources.flat_map(|it| public_methods(&it, &["Log"])).collect();
    assert!((50..=75).contains(&methods.len()), "move a method to a handle: {methods:?}");
}

#[test]
fn no_item_is_hidden() {
    let mut grep = Command::new("grep");
    grep.args(["-rnE", r"^\s*#.*doc\(hidden\)", "--include=*.rs", "--exclude-dir=target"]);
    let found = grep.arg(root()).output().unwrap();
    assert_eq!(found.status.code(), Some(1), "{}", String::from_utf8_lossy(&found.stdout));
}
