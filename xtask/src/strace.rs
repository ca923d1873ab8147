//! `strace`: checks the system calls that serve a 1 GiB fetch.

use anyhow::Result;

use crate::workspace;

/// The default fetch volume in MiB.
const MIB: u64 = 1024;

/// Runs the system call tests of `zerocopy-net` and of the broker at full volume.
pub(crate) fn run(mib: Option<u64>) -> Result<()> {
    let mib = mib.unwrap_or(MIB).to_string();
    for (package, tests) in
        [("alluvium-zerocopy-net", "strace::"), ("alluvium-broker", "zero_copy::")]
    {
        let mut test = workspace::cargo();
        test.args(["test", "--package", package, "--all-features", "--test", "it"]);
        test.args(["--", tests, "--nocapture", "--test-threads", "1"]);
        workspace::run(test.env("ALLUVIUM_STRACE_MIB", &mib))?;
    }
    Ok(())
}
