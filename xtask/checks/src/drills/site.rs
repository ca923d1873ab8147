//! A cluster under load, and an operator's shell on each of its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask::workspace;
use xtask_rig::cluster::{Cluster, Kind, Node, Programs, TEST_PROPERTIES};
use xtask_rig::kafka::Client;
use xtask_rig::wait::eventually;

use super::BROKER;
use crate::tiered::interop::PROPERTIES;

/// Each topic with its own config. `DrillLoad.java` knows the names.
const TOPICS: [(&str, &str); 6] = [
    ("compacted", "cleanup.policy=compact min.cleanable.dirty.ratio=0.01"),
    ("transactional", "max.message.bytes=3000"),
    ("tiered", "remote.storage.enable=true local.retention.bytes=8000"),
    ("epochs", "message.timestamp.type=LogAppendTime"),
    ("replicated", "min.insync.replicas=1"),
    ("profiles", "cleanup.policy=compact min.cleanable.dirty.ratio=0.01 delete.retention.ms=1000"),
];

/// The topics that have a replica on every broker.
const REPLICATED: [&str; 2] = ["replicated", "profiles"];

/// A controller drops heartbeats that have been queued for longer than its own interval.
const CONTROLLER_PROPERTIES: &str =
    "remote.log.storage.system.enable=true\nbroker.heartbeat.interval.ms=2000";

/// The brokers' topic defaults.
const INHERITED: &[&str] = &["file.delete.delay.ms=500", "min.insync.replicas=1"];

/// Kafka deletes the remote segments of a deleted topic, so the tiered one is spared.
pub(super) const DELETED: &str = "compacted,transactional,epochs,replicated,profiles";

/// One of the keys of the load.
pub(super) const USER: &str = "user-7";

const TOOLS: [(&str, &str); 3] = [
    ("kafka-leader-election.sh", "org.apache.kafka.tools.LeaderElectionCommand"),
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
    ("kafka-consumer-groups.sh", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
];

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) load: Client,
    /// The shell variables that the operator has set.
    pub(super) variables: BTreeMap<&'static str, String>,
    /// The topics' configs, partition counts and replication factors.
    described: Vec<String>,
    /// The remote segments before the disaster.
    remote: BTreeSet<PathBuf>,
    /// The nodes that have run on their new disks, until the next runbook has restored them.
    started: Vec<i32>,
}

impl Site {
    /// Starts a cluster whose first broker has two disks, and whose topics have several epochs.
    pub(super) fn start(
        programs: &Programs,
        plugin: &[String],
        name: &str,
        controllers: usize,
        kinds: &[Kind],
    ) -> Result<Self> {
        let brokers = kinds.len();
        let replicas = [
            "default",
            "offsets.topic",
            "transaction.state.log",
            "rlmm.config.remote.log.metadata.topic",
        ];
        let replicas = replicas.map(|it| format!("{it}.replication.factor={brokers}")).join("\n");
        let shared = format!(
            "{TEST_PROPERTIES}auto.create.topics.enable=false\nlog.cleaner.backoff.ms=500\n\
             group.consumer.min.session.timeout.ms=10000\n\
             group.consumer.session.timeout.ms=10000\n{replicas}"
        );
        let name = format!("drill-{}", name.replace('/', "-"));
        let mut cluster = Cluster::new(programs, &name, controllers, kinds, &shared)?;
        let dir = cluster.dir.clone();
        ["tiered", "bin"].iter().try_for_each(|name| fs::create_dir(dir.join(name)))?;
        let tiering =
            format!("{PROPERTIES}\n{replicas}\nrsm.config.storage.root={}/tiered", dir.display());
        for node in cluster.nodes.values_mut() {
            node.properties = match node.kind {
                Kind::Controller => CONTROLLER_PROPERTIES.into(),
                Kind::Java if controllers == 0 => format!("{tiering}\n{}", combined(node)),
                _ => tiering.clone(),
            };
            node.class_path = plugin.to_vec();
        }
        cluster.node(BROKER).log_dirs.push(dir.join("second-disk"));
        for (name, class) in TOOLS {
            let options = programs.kafka.short_lived_options("error").join("' '");
            let jars = programs.kafka.class_path();
            let script = format!("#!/bin/sh\nexec java '{options}' -cp '{jars}' {class} \"$@\"\n");
            fs::write(dir.join("bin").join(name), script)?;
            fs::set_permissions(dir.join("bin").join(name), PermissionsExt::from_mode(0o755))?;
        }
        let all: Vec<_> = cluster.nodes.keys().copied().collect();
        cluster.start(&all)?;
        let everywhere = &all[..brokers];
        for (topic, config) in TOPICS {
            let replicas = if REPLICATED.contains(&topic) { everywhere } else { &[BROKER] };
            let config = format!("{config} internal.segment.bytes=4000 retention.ms=-1");
            cluster.create(topic, &[replicas], &config)?;
        }
        let mut load =
            Client::start_class(&programs.kafka, "harness.DrillLoad", &cluster.bootstrap())?;
        if !kinds.contains(&Kind::Java) {
            load.run(&["without-java"])?;
        }
        load.run(&["write", "120"])?;
        load.run(&["mark"])?;
        // A restart begins a new leader epoch in every partition.
        cluster.node(BROKER).stop()?;
        cluster.start(&[BROKER])?;
        let described = load.run(&["describe"])?;
        let (variables, remote, started) = Default::default();
        Ok(Self { cluster, load, variables, described, remote, started })
    }

    /// Returns the IDs of the brokers, and then that of the controller.
    pub(super) fn nodes(&self) -> Vec<i32> {
        self.cluster.nodes.keys().copied().collect()
    }

    pub(super) fn brokers(&self) -> Vec<i32> {
        let brokers = self.cluster.nodes.values().filter(|it| it.kind != Kind::Controller);
        brokers.map(|it| it.id).collect()
    }

    pub(super) fn bucket(&self, id: i32) -> PathBuf {
        self.cluster.dir.join(format!("backups/{id}"))
    }

    /// Backs up nodes while producers and groups run, and lets those continue past the backup.
    pub(super) fn back_up_under_load(&mut self, ids: &[i32]) -> Result<()> {
        self.load.run(&["start"])?;
        self.load.run(&["await-remote"])?;
        self.load.run(&["mark"])?;
        let backed_up = self.follow("Back up", ids);
        self.load.run(&["stop"])?;
        self.remote = self.remote_segments()?;
        ensure!(!self.remote.is_empty(), "nothing was tiered");
        backed_up.map(drop)
    }

    /// Kills a node and deletes all of its disks.
    pub(super) fn destroy(&mut self, id: i32) -> Result<()> {
        self.cluster.node(id).kill()?;
        Ok(self.cluster.node(id).log_dirs.iter().try_for_each(fs::remove_dir_all)?)
    }

    /// Destroys all nodes, and starts them on empty disks.
    pub(super) fn replace_cluster(&mut self) -> Result<()> {
        self.nodes().into_iter().try_for_each(|id| self.destroy(id))?;
        self.cluster.start(&self.nodes())
    }

    /// Formats, starts and stops destroyed nodes, as a restarted container does.
    pub(super) fn start_once(&mut self, ids: &[i32]) -> Result<()> {
        let node = &self.cluster.nodes[&BROKER];
        let (properties, config) = (node.properties.clone(), node.log.with_extension("properties"));
        if node.kind == Kind::Alluvium && self.brokers().len() > 1 {
            // A registered member refuses an unformatted disk in place of its only replicas.
            let format = ["format", &config.to_string_lossy(), "--ignore-formatted"];
            self.cluster.driver.run_words(&format)?;
        }
        // The leader of an empty log deletes its remote segments, and no backup has those.
        self.cluster.node(BROKER).properties += "\nremote.log.manager.task.interval.ms=3600000";
        self.cluster.start(ids)?;
        self.cluster.node(BROKER).properties = properties;
        if self.cluster.node(BROKER).kind == Kind::Java {
            // A shutdown during the creation of this topic takes a minute.
            self.cluster.await_in_sync("__remote_log_metadata")?;
        }
        self.started = ids.to_vec();
        ids.iter().try_for_each(|id| self.stop(*id))
    }

    pub(super) fn await_deletion(&self) -> Result<()> {
        eventually("the deletion", || {
            let mut dirs = DELETED.split(',').flat_map(|topic| {
                self.cluster.nodes.values().map(move |it| it.partition_dir(topic, 0))
            });
            ensure!(dirs.all(|dir| dir.is_none()), "a partition remains");
            Ok(())
        })
    }

    /// Runs the first code block under a heading of the guide, and returns its number of commands.
    ///
    /// A command that names a node's files runs on each of `ids`, and any other on the first.
    pub(super) fn follow(&mut self, heading: &str, ids: &[i32]) -> Result<usize> {
        let block = code_block(heading)?;
        for line in block.lines() {
            if line.starts_with("alluvium diff") {
                self.cluster.await_all_in_sync()?;
            }
            match line {
                "systemctl start kafka" => self.cluster.start(ids)?,
                "systemctl stop kafka" => ids.iter().try_for_each(|id| self.stop(*id))?,
                _ if line.starts_with("PARTITIONS=") && self.brokers().len() == 1 => {}
                _ if line.starts_with("PARTITIONS=") => {
                    let names = self.shell(&format!(r#"{line} && echo "$PARTITIONS""#), ids[0])?;
                    self.variables.insert("PARTITIONS", String::from_utf8(names)?);
                }
                _ if line.contains("--node") => {
                    ids.iter().try_for_each(|id| self.restore_node(line, *id))?;
                }
                _ if line.contains("$DATA") => {
                    ids.iter().try_for_each(|id| self.shell(line, *id).map(drop))?;
                }
                _ => drop(self.shell(line, ids[0])?),
            }
        }
        self.started.clear();
        Ok(block.lines().count())
    }

    /// Runs the first code block under a heading of the guide on one node, and returns its output.
    pub(super) fn ask(&self, heading: &str, id: i32) -> Result<String> {
        Ok(String::from_utf8(self.shell(&code_block(heading)?, id)?)?)
    }

    /// Runs `restore --node`, with the flags that the guide adds for this node.
    fn restore_node(&self, line: &str, id: i32) -> Result<()> {
        let mut line = line.to_owned();
        if self.brokers().len() == 1 {
            line = line.replace(r#" --only "$PARTITIONS""#, "");
        }
        let is_standalone = self.nodes() == [id] && self.cluster.nodes[&id].kind == Kind::Alluvium;
        if is_standalone && !line.contains("--tiered") {
            line += r#" --tiered "$TIERED""#;
        }
        if !self.started.contains(&id) {
            return self.shell(&line, id).map(drop);
        }
        let runs = self.shell(r#"alluvium runs "$BACKUP" --json"#, id)?;
        let runs = serde_json::Deserializer::from_slice(&runs).into_iter::<Value>();
        let last = runs.filter_map(|it| it.ok()?["run"].as_u64()).max().context("no run")?;
        self.shell(&format!("{line} --replace --run {last}"), id).map(drop)
    }

    fn stop(&mut self, id: i32) -> Result<()> {
        let node = self.cluster.node(id);
        if node.is_up() { node.stop() } else { Ok(()) }
    }

    fn shell(&self, line: &str, id: i32) -> Result<Vec<u8>> {
        let (node, dir) = (&self.cluster.nodes[&id], &self.cluster.dir);
        let bin = self.cluster.programs.broker.with_file_name("");
        let path = format!("{}:{}/bin:{}", bin.display(), dir.display(), std::env::var("PATH")?);
        let mut shell = workspace::command("bash");
        shell.args(["-o", "pipefail", "-c", line]).current_dir(dir).env("PATH", path);
        shell.env("DATA", &node.log_dirs[0]).env("CONFIG", node.log.with_extension("properties"));
        shell
            .env("BACKUP", self.bucket(id))
            .env("BACKUPS", dir.join("backups"))
            .env("TIERED", dir.join("tiered"));
        shell.env("BOOTSTRAP_SERVER", self.cluster.bootstrap()).env("TOPICS", DELETED);
        shell.env("PARTITION", node.partition_dir("epochs", 0).unwrap_or_default());
        let out = shell.envs(&self.variables).output()?;
        let text = format!(
            "{id}$ {line}\n{}",
            String::from_utf8_lossy(&[&out.stdout[..], &out.stderr].concat())
        );
        let log = dir.join("commands.log");
        fs::write(&log, fs::read_to_string(&log).unwrap_or_default() + &text)?;
        ensure!(out.status.success(), "{}: {text}", out.status);
        Ok(out.stdout)
    }

    /// Checks records, live keys, commits, configs, new producers, the groups, and the remote tier.
    pub(super) fn check(&mut self) -> Result<()> {
        for (topic, _) in TOPICS {
            self.cluster.await_in_sync(topic)?;
        }
        // Only the leader's keys are visible.
        self.cluster.elect_preferred("profiles")?;
        self.load.run(&["check-marked"])?;
        let lost = self.load.run(&["check"])?.remove(0);
        let described = self.load.run(&["describe"])?;
        // A re-created topic also states the values that it had inherited.
        let words = |line: &str| {
            line.split(['[', ']', ',', ' ']).map(String::from).collect::<BTreeSet<_>>()
        };
        let is_same = |(old, new): (&String, &String)| {
            let (old, new) = (words(old), words(new));
            old.is_subset(&new) && new.difference(&old).all(|it| INHERITED.contains(&it.as_str()))
        };
        ensure!(
            self.described.iter().zip(&described).all(is_same),
            "the topics were {:?}, and are {described:?}",
            self.described
        );
        // More records than were lost, so that an old commit points at a new record.
        let count = lost.parse::<u64>()? + 100;
        self.load.run(&["write", &count.to_string()])?;
        self.load.run(&["check"])?;
        self.load.run(&["consume"])?;
        let remote = eventually("a new remote segment", || {
            let remote = self.remote_segments()?;
            ensure!(!remote.is_subset(&self.remote), "the broker has tiered nothing");
            Ok(remote)
        })?;
        let deleted: Vec<_> = self.remote.difference(&remote).collect();
        ensure!(deleted.is_empty(), "the broker deleted the remote segments {deleted:?}");
        Ok(())
    }

    fn remote_segments(&self) -> Result<BTreeSet<PathBuf>> {
        let mut found = BTreeSet::new();
        for topic in workspace::entries(&self.cluster.dir.join("tiered"))? {
            found.extend(workspace::entries(&topic.join("0"))?);
        }
        found.retain(|path| path.extension().is_some_and(|it| it == "rsm-manifest"));
        Ok(found)
    }
}

/// Returns the commands of the first code block under a heading of the guide.
fn code_block(heading: &str) -> Result<String> {
    let guide = fs::read_to_string(workspace::root().join("docs/guides/backup.md"))?;
    let section = guide.split_once(&format!("# {heading}\n")).context("no such runbook")?.1;
    let block = section.split("```").nth(1).and_then(|it| it.strip_prefix("sh\n"));
    Ok(block.context("no commands")?.into())
}

/// Returns the properties that make a Java broker its own controller, on its unused metrics port.
fn combined(Node { id, port, internal_port, metrics_port, .. }: &Node) -> String {
    format!(
        "process.roles=broker,controller\ncontroller.quorum.voters={id}@{metrics_port}\n\
         listeners=PLAINTEXT://{port},INTERNAL://{internal_port},CONTROLLER://{metrics_port}"
    )
}
