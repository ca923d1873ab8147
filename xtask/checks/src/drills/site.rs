//! A Kafka cluster under load, and an operator's shell on each of its nodes.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind, Programs, TEST_PROPERTIES};
use xtask_rig::kafka::Client;
use xtask_rig::wait::eventually;

use super::BROKER;
use crate::tiered::interop::PROPERTIES;

/// Each topic with its own config. `DrillLoad.java` knows the names.
const TOPICS: [(&str, &str); 5] = [
    ("compacted", "cleanup.policy=compact min.cleanable.dirty.ratio=0.01"),
    ("transactional", "max.message.bytes=3000"),
    ("tiered", "remote.storage.enable=true local.retention.bytes=8000"),
    ("epochs", "message.timestamp.type=LogAppendTime"),
    ("replicated", "min.insync.replicas=1"),
];

/// The brokers' topic defaults.
const INHERITED: &[&str] = &["file.delete.delay.ms=500", "min.insync.replicas=1"];

/// Kafka deletes the remote segments of a deleted topic, so the tiered one is spared.
pub(super) const DELETED: &str = "compacted,transactional,epochs,replicated";

/// One of the keys of the load.
pub(super) const USER: &str = "user-7";

const TOOLS: [(&str, &str); 2] = [
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
    ("kafka-consumer-groups.sh", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"),
];

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) load: Client,
    /// The topics' configs and partition counts.
    described: Vec<String>,
    /// The remote segments before the disaster.
    remote: BTreeSet<PathBuf>,
}

impl Site {
    /// Starts a cluster whose first broker has two disks, and whose topics have several epochs.
    pub(super) fn start(programs: &Programs, plugin: &[String], brokers: usize) -> Result<Self> {
        let replicas =
            ["offsets.topic", "transaction.state.log", "rlmm.config.remote.log.metadata.topic"];
        let replicas = replicas.map(|it| format!("{it}.replication.factor={brokers}")).join("\n");
        let shared = format!(
            "{TEST_PROPERTIES}auto.create.topics.enable=false\nlog.cleaner.backoff.ms=500\n\
             group.consumer.min.session.timeout.ms=10000\n\
             group.consumer.session.timeout.ms=10000\n{replicas}"
        );
        let mut cluster = Cluster::new(
            programs,
            &format!("drill-{brokers}"),
            1,
            &vec![Kind::Java; brokers],
            &shared,
        )?;
        let dir = cluster.dir.clone();
        ["tiered", "bin"].iter().try_for_each(|name| fs::create_dir(dir.join(name)))?;
        for node in cluster.nodes.values_mut().filter(|it| it.kind == Kind::Java) {
            node.properties = format!(
                "{PROPERTIES}\n{replicas}\nrsm.config.storage.root={}/tiered",
                dir.display()
            );
            node.class_path = plugin.to_vec();
        }
        cluster.node(CONTROLLER).properties = "remote.log.storage.system.enable=true".into();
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
            let replicas = if topic == "replicated" { everywhere } else { &[BROKER] };
            let config = format!("{config} internal.segment.bytes=4000 retention.ms=-1");
            cluster.create(topic, &[replicas], &config)?;
        }
        let mut load =
            Client::start_class(&programs.kafka, "harness.DrillLoad", &cluster.bootstrap())?;
        load.run(&["write", "120"])?;
        // A restart begins a new leader epoch in every partition.
        cluster.node(BROKER).stop()?;
        cluster.start(&[BROKER])?;
        let described = load.run(&["describe"])?;
        Ok(Self { cluster, load, described, remote: BTreeSet::new() })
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
        let guide = fs::read_to_string(workspace::root().join("docs/guides/backup.md"))?;
        let section = guide.split_once(&format!("# {heading}\n")).context("no such runbook")?.1;
        let block = section
            .split("```")
            .nth(1)
            .and_then(|it| it.strip_prefix("sh\n"))
            .context("no commands")?;
        for line in block.lines() {
            let is_local = line.contains("$DATA") || line.contains("--node");
            match line {
                "systemctl start kafka" => self.cluster.start(ids)?,
                "systemctl stop kafka" => ids.iter().try_for_each(|id| self.stop(*id))?,
                _ if is_local => ids.iter().try_for_each(|id| self.shell(line, *id))?,
                _ => self.shell(line, ids[0])?,
            }
        }
        Ok(block.lines().count())
    }

    fn stop(&mut self, id: i32) -> Result<()> {
        let node = self.cluster.node(id);
        if node.is_up() { node.stop() } else { Ok(()) }
    }

    fn shell(&self, line: &str, id: i32) -> Result<()> {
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
        let out =
            shell.env("PARTITION", node.partition_dir("epochs", 0).unwrap_or_default()).output()?;
        let text = format!(
            "{id}$ {line}\n{}",
            String::from_utf8_lossy(&[out.stdout, out.stderr].concat())
        );
        let log = dir.join("commands.log");
        fs::write(&log, fs::read_to_string(&log).unwrap_or_default() + &text)?;
        ensure!(out.status.success(), "{}: {text}", out.status);
        Ok(())
    }

    /// Checks the records, the configs, new producers, both kinds of group, and the remote tier.
    pub(super) fn check(&mut self) -> Result<()> {
        for (topic, _) in TOPICS {
            self.cluster.await_in_sync(topic)?;
        }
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
            ensure!(!remote.is_subset(&self.remote), "Kafka has tiered nothing");
            Ok(remote)
        })?;
        let deleted: Vec<_> = self.remote.difference(&remote).collect();
        ensure!(deleted.is_empty(), "Kafka has deleted the remote segments {deleted:?}");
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
