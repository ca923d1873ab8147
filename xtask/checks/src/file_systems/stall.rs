//! `file-systems --stall`: stalls one of a broker's two disks, and probes the other.

mod client;
mod ledger;
mod load;
mod member;
mod round;
mod standalone;
mod topics;

use std::path::Path;

use anyhow::{Result, ensure};
use xtask_rig::cluster::Programs;

use self::member::Member;
use self::round::Stall;

/// Little enough that the stalled disk's producers could use all of it.
const REQUEST_MEMORY: [&str; 2] =
    ["queued.max.request.bytes=4194304", "socket.request.max.bytes=1048576"];

/// Runs all stalls on one file system. A failure does not hide the results of the later ones.
pub(super) fn run(file_system: &str, broker: Option<&Path>) -> Result<()> {
    let programs = Programs::ready(broker)?;
    let mut failures = Vec::new();
    let mut note = |part: &str, result: Result<()>| {
        failures.extend(result.err().map(|error| format!("{file_system}, {part}: {error:#}")));
    };
    note("standalone", standalone::run(file_system, &programs.broker));
    let in_cluster = Member::start(&programs, file_system).and_then(|mut member| {
        for stall in [Stall::Frozen, Stall::Paused] {
            let summary = round::run(&mut member, stall);
            note(stall.name(), summary.map(|it| println!("{file_system}, {}: {it}", stall.name())));
        }
        member.stop()
    });
    note("cluster", in_cluster);
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
