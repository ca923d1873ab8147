//! Fails a running broker's segment reads with `EIO`, by attaching `strace` to it.

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use xtask::{tools, workspace};
use xtask_rig::cluster::Cluster;
use xtask_rig::process::Process;
use xtask_rig::wait::eventually;

/// The system calls that locate a batch. Writes and `sendfile` keep working.
const CALLS: &str = "pread64,preadv2";

/// Fails the reads of the partitions that a broker leads, and waits until the broker has exited.
///
/// The broker takes its only log directory offline, and cannot run without one.
pub(super) fn inject(cluster: &mut Cluster, id: i32, topic: &str, led: &[i32]) -> Result<()> {
    if let Some(reason) = tools::missing_for_tracing() {
        bail!("{reason}");
    }
    let (mut command, log) = (workspace::command("strace"), cluster.dir.join("strace.log"));
    command.args(["-f", "-qq", "-p", &cluster.node(id).pid()?.to_string()]);
    command.args(["-e", &format!("trace={CALLS}"), "-e", &format!("inject={CALLS}:error=EIO")]);
    for index in led {
        let dir = cluster.node(id).partition_dir(topic, *index).context("a replica is missing")?;
        for segment in workspace::segments(&dir)? {
            command.arg("-P").arg(fs::canonicalize(segment)?);
        }
    }
    let strace = Process::logged(&mut command, &log)?;
    eventually("a failed read", || {
        // A read at the log end may need no system call. The broker can exit before it responds.
        let fetch = |index: &i32| cluster.fetch(id, (topic, *index), 0, "");
        let responses: Vec<_> = led.iter().map(fetch).collect();
        let output = strace.output();
        ensure!(output.contains("(INJECTED)"), "strace printed `{output}` after {responses:?}");
        Ok(())
    })?;
    let node = cluster.node(id);
    let status = node.wait_exit().context("the broker kept its log directory online")?;
    let is_reported = status.code() == Some(1) && node.output().contains("Input/output error");
    ensure!(is_reported, "the broker ended with {status}; see {}", node.log.display());
    Ok(())
}
