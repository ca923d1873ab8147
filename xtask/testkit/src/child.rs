//! Reruns a test in a child process. A test is identified by its path, such as `module::name`.

use std::env;
use std::ffi::OsString;
use std::process::{Command, Output};

/// The environment variable that names the test that a child process runs.
const CHILD: &str = "ALLUVIUM_TEST_CHILD";

/// Reruns `test` in a child process, asserts that it passes, and returns `true`.
///
/// Returns `false` in the child process, which then runs the body of the test.
pub fn delegate(test: &str) -> bool {
    delegate_to(command(), test)
}

/// Like [`delegate`], with the fallbacks of `alluvium-platform` in use in the child.
pub fn delegate_portable(test: &str) -> bool {
    let mut command = command();
    command.env("ALLUVIUM_PORTABLE", "1");
    delegate_to(command, test)
}

fn delegate_to(mut command: Command, test: &str) -> bool {
    if is_child(test) {
        return false;
    }
    command.args(["--exact", test, "--nocapture"]).env(CHILD, test);
    assert_passed(&command.output().unwrap());
    true
}

/// Like [`delegate`], with the child's `TMPDIR` on a new file system in a private mount namespace.
///
/// Skips the test if the file system cannot be mounted.
pub fn delegate_on(file_system: &str, options: &str, test: &str) -> bool {
    if is_child(test) {
        return false;
    }
    let dir = tempfile::tempdir().unwrap();
    let script = format!("mount -t {file_system} -o {options} none \"$0\" && exec \"$@\"");
    for unshare in ["-m", "-Urm"] {
        let mut command = Command::new("unshare");
        command.args([unshare, "sh", "-c", &script]).arg(dir.path());
        command.args(program()).args(["--exact", test, "--nocapture"]);
        let Ok(output) = command.env(CHILD, test).env("TMPDIR", dir.path()).output() else {
            continue;
        };
        if String::from_utf8_lossy(&output.stdout).contains("running 1 test") {
            assert_passed(&output);
            return true;
        }
    }
    crate::skip_without("mount", &format!("{file_system} cannot be mounted in a new namespace"));
    true
}

/// Returns the words that start this test executable, with the emulator in `TESTKIT_RUNNER`.
pub fn program() -> Vec<OsString> {
    env::var_os("TESTKIT_RUNNER").into_iter().chain([env::current_exe().unwrap().into()]).collect()
}

/// Returns the command that starts [`program`].
pub fn command() -> Command {
    let words = program();
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    command
}

fn is_child(test: &str) -> bool {
    env::var_os(CHILD).is_some_and(|name| name == test)
}

fn assert_passed(output: &Output) {
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{}\n{stdout}{stderr}", output.status);
    assert!(!stdout.contains("running 0 tests"), "no test has the given name");
}
