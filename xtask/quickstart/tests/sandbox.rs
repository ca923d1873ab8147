//! The README's first command.

use std::process::Command;

#[test]
fn the_quickstart_runs_under_a_strict_seccomp_filter() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quickstart"));
    let output = testkit::seccomp::sandbox(&mut command).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(output.stdout.ends_with(b"read offset 2: order-1 shipped\n"));
}
