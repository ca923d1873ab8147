//! The README's first command.

use std::process::Command;

#[test]
fn the_quickstart_prints_what_the_readme_shows_under_a_strict_seccomp_filter() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quickstart"));
    let output = testkit::seccomp::sandbox(&mut command).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    // The portable code has no `sendfile`.
    let block = format!("```text\n{}```", printed.replace("with a copy", "with sendfile"));
    assert!(include_str!("../../../../README.md").contains(&block), "{printed}");
}
