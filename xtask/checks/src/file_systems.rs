//! `file-systems`: runs one store scenario on each common file system, and fails real syncs.

mod mount;
mod scenario;
mod stall;
mod thin_volume;
mod waits;

use std::{env, path};

use anyhow::{Context, Result, bail, ensure};
use xtask::tools::Tool;
use xtask::{flags, workspace};

const NAMES: [&str; 7] = ["ext4", "xfs", "btrfs", "tmpfs", "overlayfs", "fuse", "exfat"];
/// Btrfs is missing because it turns read-only when its device runs out of space.
const ON_THIN_VOLUME: [&str; 4] = ["ext4", "xfs", "overlayfs", "fuse"];
const PAUSABLE: [&str; 3] = ["ext4", "xfs", "btrfs"];
const FREEZABLE: [&str; 2] = ["ext4", "xfs"];

pub(crate) fn run(flags: &flags::FileSystems) -> Result<()> {
    if let Some(store) = &flags.append_to {
        return scenario::append_until_killed(store);
    }
    let only = flags.only.as_deref();
    let names = if flags.stall { &FREEZABLE[..] } else { &NAMES };
    ensure!(only.is_none_or(|it| names.contains(&it)), "`--only` takes one of {names:?}");
    ensure!(flags.stall || flags.broker.is_none(), "`--broker` requires `--stall`");
    if let Some(name) = only.filter(|_| flags.in_namespace) {
        ensure!(std::process::id() == 1, "the namespace is shared; run without `--in-namespace`");
        if flags.stall {
            return stall::run(name, flags.broker.as_deref());
        }
        if PAUSABLE.contains(&name) {
            waits::run(name)?;
            println!("{name}: no append waits for a paused disk");
        }
        scenario::run(name)?;
        println!("{name}: caps, compaction, deletion, backup, a full disk and a kill pass");
        if ON_THIN_VOLUME.contains(&name) {
            thin_volume::run(name)?;
            println!("{name}: repeating that without page cache queries");
            #[cfg(target_os = "linux")]
            testkit::seccomp::forbid_cache_queries();
            thin_volume::run(name)?;
        }
        return Ok(());
    }
    if let Some(reason) = Tool::FileSystems.missing() {
        bail!("file-systems {reason}");
    }
    let mut failed = Vec::new();
    for name in names.iter().copied().filter(|name| only.is_none_or(|it| it == *name)) {
        // However the child exits, the kernel ends its FUSE servers and removes its mounts.
        let mut command = workspace::command("timeout");
        command.args(["--foreground", "--signal=KILL", "600", "unshare", "--pid", "--kill-child"]);
        command.arg("--mount-proc").arg(env::current_exe().context("cannot find this program")?);
        command.args(["file-systems", "--in-namespace", "--only", name]);
        command.args(flags.stall.then_some("--stall"));
        if let Some(broker) = &flags.broker {
            command.arg("--broker").arg(path::absolute(broker)?);
        }
        if let Err(error) = workspace::run(&mut command) {
            failed.push(format!("{name}: {error:#}"));
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}

/// Returns the value of the record at `offset`. No sector of it is zero.
fn value(offset: u64, bytes: usize) -> Vec<u8> {
    (offset + 1).to_be_bytes().repeat(bytes / 8)
}
