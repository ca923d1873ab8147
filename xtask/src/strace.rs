//! `strace`: checks the system calls that serve a 1 GiB fetch.

use anyhow::Result;
use xtask::workspace;

/// The default fetch volume in MiB.
const MIB: u64 = 1024;

/// Runs the system call tests of `zerocopy-net` and of the broker at full volume.
pub(crate) fn run(mib: Option<u64>) -> Result<()> {
    let mib = mib.unwrap_or(MIB).to_string();
    let mut test = workspace::cargo();
    // Selecting the whole workspace reuses the executables of the `test` stage.
    test.args(["test", "--workspace", "--test", "it"]);
    test.args(["--", "strace::", "zero_copy::", "--nocapture", "--test-threads", "1"]);
    workspace::run(test.env("ALLUVIUM_STRACE_MIB", &mib))
}
