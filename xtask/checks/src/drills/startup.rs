//! Compares the answer of `alluvium doctor` with what Kafka does on a table of faulty disks.

use std::path::{Path, PathBuf};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::cluster::Programs;
use xtask_rig::kafka::{Client, Kafka, Seen};
use xtask_rig::tally::Tally;

use crate::tiered::report;

/// Shell commands that change a node. `d` has the metadata log and `t-0`, and `e` has `u-0`.
///
/// A lost `directory.id` is absent: whether its partitions get a leader varies between startups.
const CHANGES: &[&str] = &[
    "true",
    "sed -i s/node.id=1/node.id=7/ ?/meta.properties",
    "sed -i 's/cluster.id=..../cluster.id=AAAA/' e/meta.properties",
    "rm e/meta.properties",
    ": > e/meta.properties",
    "cp d/meta.properties e",
    "rm -r e",
    "cp -a d/t-0 e",
    "mv d/t-0 e",
    "mkdir e/lost+found",
    "mkdir e/alluvium-restore-unfinished",
    "touch e/notes.txt e/u-0/notes.txt",
    "touch e/u-0/server.log",
    ": > d/__cluster_metadata-0/quorum-state",
    "rm d/__cluster_metadata-0/quorum-state",
    "cp -a d/__cluster_metadata-0 e",
    "rm -r d/__cluster_metadata-0",
    "rm d/t-0/partition.metadata",
    "sed -i 's/topic_id: ..../topic_id: AAAA/' d/t-0/partition.metadata",
    ": > d/t-0/partition.metadata",
    ": > e/u-0/partition.metadata",
    "echo junk > e/u-0/partition.metadata",
    "rm -r d/t-0",
    "echo junk > d/__cluster_metadata-0/leader-epoch-checkpoint",
    "touch d/__cluster_metadata-0/gc.log",
    "echo this is not a batch of records > d/bootstrap.checkpoint",
    "touch d/t-0/copy.log.swap",
    "v=d/v-0.$(printf %032d)-delete && mkdir $v && echo junk > $v/leader-epoch-checkpoint",
    "echo junk > e/cleaner-offset-checkpoint",
    "rm d/t-0/0*",
    "truncate -s +4096 d/t-0/*.log",
    "rm d/.kafka_cleanshutdown && truncate -s +4096 d/t-0/*.log d/__cluster_metadata-0/*.log",
    "rm d/t-0/*index d/t-0/leader-epoch-checkpoint d/.kafka_cleanshutdown",
    "echo junk > d/t-0/leader-epoch-checkpoint",
    "echo junk > e/u-0/leader-epoch-checkpoint",
    "echo junk > e/recovery-point-offset-checkpoint",
    "echo junk > d/log-start-offset-checkpoint",
    "echo junk > e/replication-offset-checkpoint",
    "echo junk > d/replication-offset-checkpoint",
    r"printf '0\n1\nt 0 50\n' > d/log-start-offset-checkpoint",
    "cp -a d/t-0 d/t-0.0123456789abcdef0123456789abcdef-stray",
];

const RECORDS: i64 = 10;

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Exits,
    ServesPart,
    ServesAll,
}

/// Runs the table and prints `N passed, M failed`.
pub(crate) fn run() -> Result<()> {
    let programs = Programs::ready(Some(&workspace::build_executable("alluvium")?))?;
    let half = |index: usize| -> Result<Tally> {
        let dir = std::path::absolute(workspace::scratch().join(format!("startup-{index}")))?;
        let (node, mut tally) = (Node { kafka: &programs.kafka, dir }, Tally::default());
        node.fill()?;
        for change in CHANGES.iter().skip(index).step_by(2) {
            report(&mut tally, "doctor", change, || {
                node.shell(&format!("rm -rf d e broker.log && cp -a good/* . && {change}"))?;
                let (ours, theirs) = (node.predict(&programs.broker)?, node.observe()?);
                ensure!(ours == theirs, "doctor says {ours:?}, but Kafka {theirs:?}");
                Ok(())
            });
        }
        Ok(tally)
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| half(0));
        half(1)?.merge(&other.join().expect("no check panics")?).finish()
    })
}

struct Node<'a> {
    kafka: &'a Kafka,
    dir: PathBuf,
}

impl Node<'_> {
    fn start(&self) -> Result<Broker> {
        let extra =
            format!("log.dirs={0}/d,{0}/e\nauto.create.topics.enable=false", self.dir.display());
        self.kafka.start_broker(&self.dir.join("d"), &self.dir.join("broker.log"), &extra)
    }

    fn shell(&self, line: &str) -> Result<()> {
        workspace::run(workspace::command("sh").args(["-c", line]).current_dir(&self.dir))
    }

    /// Lets Kafka write the disks, and saves them in `good`.
    fn fill(&self) -> Result<()> {
        workspace::empty_dir(&self.dir)?;
        let broker = self.start()?;
        let mut client = Client::start(self.kafka, &broker.bootstrap())?;
        client.run(&["open", "producer"])?;
        for topic in ["t", "u"] {
            client.create(topic, ["retention.ms=-1"])?;
            client.send(
                "producer",
                topic,
                &(0..RECORDS).map(|it| Seen::sample(it, 1)).collect::<Vec<_>>(),
            )?;
        }
        broker.stop()?;
        // Kafka has chosen the disks, so its choice may need to be swapped.
        if !self.dir.join("d/t-0").exists() {
            self.shell("mv e/t-0 d && mv d/u-0 e")?;
            self.start()?.stop()?;
        }
        self.shell("mkdir good && mv d e good")
    }

    fn predict(&self, alluvium: &Path) -> Result<Outcome> {
        let mut doctor = workspace::command(alluvium);
        let output = doctor
            .args(["doctor", "--json", "--config=broker.properties", "d"])
            .current_dir(&self.dir)
            .output()?;
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        let last =
            lines.last().with_context(|| format!("doctor printed nothing: {output:?}"))??;
        match ["will_start", "serves_all"].map(|it| last["summary"][it].as_bool()) {
            [Some(false), _] => Ok(Outcome::Exits),
            [_, Some(false)] => Ok(Outcome::ServesPart),
            [_, all] => {
                all.map(|_| Outcome::ServesAll).with_context(|| format!("no answer: {output:?}"))
            }
        }
    }

    fn observe(&self) -> Result<Outcome> {
        let Ok(broker) = self.start() else { return Ok(Outcome::Exits) };
        let mut client = Client::start(self.kafka, &broker.bootstrap())?;
        // A client would wait a minute for an offline partition.
        let is_offline = || {
            fs::read_to_string(self.dir.join("broker.log"))
                .is_ok_and(|it| it.contains("Stopping serving logs in dir"))
        };
        let is_whole = ["t", "u"].into_iter().all(|topic| {
            !is_offline()
                && client
                    .read(topic, "read_uncommitted", RECORDS)
                    .is_ok_and(|it| it.2.iter().map(|it| it.offset).eq(0..RECORDS))
        });
        let is_up = std::net::TcpStream::connect(broker.bootstrap()).is_ok();
        broker.kill()?;
        Ok(match (is_up, is_whole) {
            (false, _) => Outcome::Exits,
            (_, false) => Outcome::ServesPart,
            _ => Outcome::ServesAll,
        })
    }
}
