//! Log directory failures.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::client::{Client, batch, create_topic};
use crate::controller::Quorum;
use crate::disk::{logged, stderr_lines};

const BROKER: &str = env!("CARGO_BIN_EXE_alluvium-broker");

/// Starts a broker on `data` and creates the topic `t`. Returns it with its log and a client.
fn start(
    command: &mut Command,
    data: &Path,
) -> (Child, impl Iterator<Item = String> + use<>, Client) {
    let mut broker = command
        .args(["--listen", "127.0.0.1:0", "--data"])
        .arg(data)
        .env_remove("RUST_LOG")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = stderr_lines(&mut broker);
    let mut client = Client::connect(logged(&mut lines, "listening="));
    client.create("t", 1);
    (broker, lines, client)
}

/// Like Kafka, the broker exits when its last log directory goes offline.
#[test]
#[expect(clippy::disallowed_methods, reason = "simulates a disk failure; no fsync needed")]
fn broker_exits_with_an_error_when_its_last_disk_fails() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    fs::create_dir(&data).unwrap();
    let mut command = Command::new(BROKER);
    // A periodic task detects the failure, and by default none runs in the first 30 seconds.
    command.arg("--set=log.initial.task.delay.ms=2000");
    let (mut broker, lines, mut client) = start(&mut command, &data);
    // Rename atomically, because the broker may create a file at any time.
    fs::rename(&data, folder.path().join("gone")).unwrap();
    // The broker may exit before it responds.
    client.send(7, &create_topic("u", 1));
    let output: Vec<_> = lines.collect();
    assert_eq!(broker.wait().unwrap().code(), Some(1), "{output:#?}");
    assert!(!output.iter().any(|line| line.contains("panicked")), "{output:#?}");
    let last = output.last().unwrap();
    assert!(last.contains("every log directory is offline"), "{output:#?}");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "simulates a disk failure; no fsync needed")]
fn a_disk_failure_during_shutdown_sets_the_exit_code_in_both_modes() {
    for (is_cluster, fails) in [(false, false), (false, true), (true, false), (true, true)] {
        let (folder, quorum) = (tempfile::tempdir().unwrap(), Quorum::start());
        let data = folder.path().join("data");
        let mut configs = crate::cluster::configs(&quorum, 1, &data);
        configs.retain(|it| is_cluster || !it.starts_with("controller.quorum.voters"));
        let mut broker = Command::new(BROKER)
            .args(configs.iter().map(|it| format!("--set={it}")))
            .args(is_cluster.then_some("--cluster"))
            .env_remove("RUST_LOG")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = stderr_lines(&mut broker);
        logged::<String>(&mut lines, "listening=");
        if fails {
            fs::rename(&data, folder.path().join("gone")).unwrap();
        }
        kill_process(Pid::from_child(&broker), Signal::TERM).unwrap();
        let output: Vec<_> = lines.collect();
        assert_eq!(broker.wait().unwrap().code(), Some(fails.into()), "{output:#?}");
    }
}

#[test]
fn appends_that_the_disk_rejects_are_logged_without_flooding_the_log() {
    let data = tempfile::tempdir().unwrap();
    // A file size limit simulates a full disk.
    let mut limited = Command::new("sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 128; exec \"$@\"", "sh", BROKER]);
    limited.arg("--set=log.index.size.max.bytes=1024");
    let (mut broker, lines, mut client) = start(&mut limited, data.path());
    let large = batch(&[&"x".repeat(200_000)]);
    let codes = [(); 20].map(|()| client.produce("t", large.clone()).error_code);
    broker.kill().unwrap();
    broker.wait().unwrap();
    assert_eq!(codes, [56; 20]);
    let reports: Vec<_> = lines.filter(|line| line.contains("cannot append")).collect();
    assert!((1..10).contains(&reports.len()) && reports[0].contains("t-0"), "{reports:#?}");
}
