//! Builds the frozen programs against the current crates, and runs them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{self, Path};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::process::Process;
use xtask_rig::tally::Tally;
use xtask_rig::wait;

/// Runs the programs in the order of their names, in one directory.
pub(super) fn check(programs: &Path, tally: &mut Tally) -> Result<()> {
    let executable = workspace::build_executable("xtask-frozen")
        .context("a frozen program does not compile; see xtask/frozen/README.md")?;
    let executable = path::absolute(executable)?;
    let work = tempfile::tempdir()?;
    for name in workspace::entries(programs)?.iter().map(|path| workspace::name(path)) {
        let mut command = workspace::command(&executable);
        command.current_dir(&work).env("TMPDIR", work.path()).env("FROZEN_PROGRAM", &name);
        let log = work.path().join(format!("{name}.out"));
        // The arguments are those of the docs.
        let result = match name.as_str() {
            "tiered-storage.rs" => {
                println!("  {name} is only compiled, because it names a bucket on S3");
                continue;
            }
            "composition-long_poll.rs" => serve(command.arg("target/example-data/values-0"), &log),
            // `store-event_store.rs` has written this partition.
            "store-read_kafka.rs" => run(command.arg("target/example-data/events-0"), &log),
            "store-tiered_log.rs" => {
                run(command.args(["target/tiered-data", "target/tiered-bucket"]), &log)
            }
            _ => run(&mut command, &log),
        };
        tally.check(&name, result);
    }
    Ok(())
}

fn run(command: &mut Command, log: &Path) -> Result<()> {
    let mut process = Process::logged(command, log)?;
    let status = process.wait_exit()?;
    ensure!(status.success(), "it ended with {status}: {}", process.output());
    Ok(())
}

/// Checks that the long-poll server sends an appended record to a subscriber.
fn serve(command: &mut Command, log: &Path) -> Result<()> {
    const OFFSET: [u8; 8] = 0_i64.to_be_bytes();
    /// A value with its length.
    const VALUE: &[u8] = b"\0\0\0\x01v";

    let mut server = Process::logged(command, log)?;
    server.wait_for_output(|output| output.ends_with('\n'))?;
    let address = server.output();
    // The commands are `A` to append, and `T` to tail from an offset.
    let append = ([b"A", VALUE].concat(), OFFSET.to_vec());
    let tail = ([&b"T"[..], &OFFSET].concat(), [&OFFSET, VALUE].concat());
    for (request, expected) in [append, tail] {
        let mut socket = TcpStream::connect(address.trim())?;
        socket.set_read_timeout(Some(wait::TIMEOUT))?;
        socket.write_all(&request)?;
        let mut response = vec![0; expected.len()];
        socket.read_exact(&mut response)?;
        ensure!(response == expected, "the response is {response:?}, expected {expected:?}");
    }
    server.kill().map(drop)
}
