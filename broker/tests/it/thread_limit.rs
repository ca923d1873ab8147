//! A cluster member that can start no thread keeps serving.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;

use alluvium_metadata::Message;
use alluvium_record_format::Uuid;
use testkit::eventually;

use crate::client::{Client, batch, produce};
use crate::cluster::configs;
use crate::controller::Quorum;
use crate::disk::{Killed, logged, stderr_lines};

/// Returns a command that the limit applies to. Linux exempts root.
fn unprivileged(program: &Path) -> Command {
    let mut command = Command::new(program);
    if rustix::process::geteuid().is_root() {
        command.uid(65534).gid(65534);
    }
    command
}

fn has_pool_threads(pid: u32) -> bool {
    let names = ["log-append", "log-commit", "name-lookup"];
    fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().any(|task| {
        fs::read_to_string(task.path().join("comm")).is_ok_and(|it| names.contains(&it.trim()))
    })
}

#[test]
fn a_member_finds_a_new_controller_by_name_and_syncs_produces() {
    let (quorum, folder) = (Quorum::start(), tempfile::tempdir().unwrap());
    fs::set_permissions(&folder, Permissions::from_mode(0o777)).unwrap();
    let program = folder.path().join("broker");
    // A descriptor for writing in this process could reach another test's child, and block `exec`.
    let copy = Command::new("cp").arg(env!("CARGO_BIN_EXE_alluvium-broker")).arg(&program).status();
    assert!(copy.unwrap().success());
    let mut configs = configs(&quorum, 1, &folder.path().join("data"));
    configs[2] = configs[2].replace("127.0.0.1", "localhost");
    configs.push("log.flush.interval.messages=1".into());
    let mut command = unprivileged(&program);
    command.args(configs.iter().flat_map(|it| ["--set", it])).arg("--cluster");
    let mut broker = Killed(command.env_remove("RUST_LOG").stderr(Stdio::piped()).spawn().unwrap());
    let mut lines = stderr_lines(&mut broker.0);
    let mut client = Client::connect(logged(&mut lines, "listening="));
    let panics = thread::spawn(|| lines.filter(|it| it.contains("panicked")).collect::<Vec<_>>());

    let pid = broker.0.id();
    eventually(|| !has_pool_threads(pid));
    let limit = unprivileged("prlimit".as_ref()).args(["--nproc=1", &format!("-p{pid}")]).status();
    assert!(limit.unwrap().success());
    quorum.state().active = 1;
    let id = Uuid::from_bytes([7; 16]);
    quorum.commit([Message::topic("t", id), Message::partition(id, 0, &[1])]);
    eventually(|| client.produce_one(9, &produce("t", -1, batch(&["a"]))).error_code == 0);
    assert_eq!(client.fetch("t", 0).high_watermark, 1);
    assert!(!has_pool_threads(pid));
    drop(broker);
    assert_eq!(panics.join().unwrap(), [""; 0]);
}
