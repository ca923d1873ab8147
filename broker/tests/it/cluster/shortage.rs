//! Metadata changes while the broker has no free file descriptor.

use std::path::Path;
use std::process::{Command, Stdio};

use alluvium_metadata::Message;
use alluvium_record_format::Uuid;
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::Io;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use tempfile::tempdir;
use testkit::eventually;

use super::{configs, id, is_placed, logs, topic};
use crate::controller::Quorum;
use crate::disk::{Killed, stderr_lines};

const LOST: Uuid = Uuid::from_bytes(2_u128.to_be_bytes());

/// A broker process that starts with a low soft limit, and its log.
struct Process(Killed, Box<dyn Iterator<Item = String>>);

impl Process {
    fn start(quorum: &Quorum, dir: &Path) -> Self {
        let mut child = Command::new("sh")
            .args(["-c", r#"ulimit -Sn 256; exec "$0" --cluster "$@""#])
            .arg(env!("CARGO_BIN_EXE_alluvium-broker"))
            .args(configs(quorum, 1, dir).iter().map(|it| format!("--set={it}")))
            .env_remove("RUST_LOG")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = Box::new(stderr_lines(&mut child));
        let mut process = Self(Killed(child), log);
        process.await_log("listening=");
        process
    }

    fn await_log(&mut self, text: &str) {
        assert!(self.1.any(|line| line.contains(text)), "the broker never logged `{text}`");
    }

    /// Sets the soft limit, and returns the previous one.
    fn limit(&self, current: Option<u64>) -> Option<u64> {
        let limit = Rlimit { current, ..getrlimit(Resource::Nofile) };
        prlimit(Some(Pid::from_child(&self.0.0)), Resource::Nofile, limit).unwrap().current
    }
}

#[test]
fn a_new_replica_is_retried_and_reported_offline_only_if_another_can_lead() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    quorum.commit(topic("first", 9));
    let mut broker = Process::start(&quorum, disk.path());
    let raised = broker.limit(Some(0));
    assert_eq!(raised, getrlimit(Resource::Nofile).maximum);
    quorum.commit(topic("alone", 1));
    quorum.commit([Message::topic("shared", id(2)), Message::partition(id(2), 0, &[1, 2])]);
    broker.await_log("cannot open the replica");
    eventually(|| is_placed(&quorum, 2));
    broker.limit(raised);
    let is_lost = |byte| -> Vec<_> {
        quorum
            .state()
            .placements
            .iter()
            .filter(|it| it.0 == id(byte))
            .map(|it| it.2 == LOST)
            .collect()
    };
    eventually(|| is_placed(&quorum, 1) && is_lost(2).last() == Some(&false));
    assert!(is_lost(2)[0] && !is_lost(1).contains(&true));
    assert_eq!(logs(disk.path()), ["alone-0", "first-0", "shared-0"]);
}

#[test]
fn a_topic_that_is_recreated_meanwhile_gets_a_new_log() {
    let (quorum, disk) = (Quorum::start(), tempdir().unwrap());
    quorum.commit(topic("t", 1));
    let mut broker = Process::start(&quorum, disk.path());
    let raised = broker.limit(Some(0));
    quorum.commit([Message::remove_topic(id(1))]);
    quorum.commit(topic("t", 2));
    broker.await_log("cannot delete a log");
    broker.limit(raised);
    eventually(|| is_placed(&quorum, 2));
    let file = PartitionMetadata::read(&Io::new(), &disk.path().join("t-0")).unwrap();
    assert_eq!(file.unwrap().topic_id, id(2));
    assert_eq!(logs(disk.path()), ["t-0", "t-0 delete"]);
}
