//! Kafka with Aiven's plugin and our broker share a cluster and a directory bucket.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::tasks::{Clock, SystemClock};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use xtask::workspace;
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind, Programs, TEST_PROPERTIES};
use xtask_rig::kafka::{self, Client, Kafka, Seen, copy_tree};
use xtask_rig::tally::{Tally, same_bytes};
use xtask_rig::wait::eventually;

use super::cli::Cli;
use super::{KAFKA, report};

const JAVA: i32 = 1;
const OURS: i32 = 2;

/// Both brokers get the same settings. Small chunks make batches span them.
pub(crate) const PROPERTIES: &str = "remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager
remote.log.metadata.manager.listener.name=PLAINTEXT
remote.log.manager.task.interval.ms=200
remote.fetch.max.wait.ms=20000
rlmm.config.remote.log.metadata.topic.num.partitions=3
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage
rsm.config.chunk.size=500";

/// Added to Kafka's settings alone, so our broker can learn the prefix only from the metadata.
const COMPRESSED: &str = "
rsm.config.compression.enabled=true
rsm.config.key.prefix=moved/
rsm.config.custom.metadata.fields.include=REMOTE_SIZE,OBJECT_PREFIX,OBJECT_KEY";

/// The base offset, producer and final marker of each segment, which has ten records.
const SEGMENTS: [(i64, &str, Option<&str>); 5] = [
    (0, "idempotent", None),
    (10, "transactional", None),
    (20, "transactional", Some("abort")),
    (31, "transactional", Some("commit")),
    (LOCAL_START, "idempotent", None),
];
const ABORTED: std::ops::Range<i64> = 10..30;
const LOCAL_START: i64 = 42;
const ISOLATIONS: [&str; 2] = ["read_uncommitted", "read_committed"];

struct Interop {
    cluster: Cluster,
    client: Client,
    cli: Cli,
    time: i64,
    /// Each topic's sealed segments, as its first leader wrote them.
    originals: BTreeMap<&'static str, Vec<u8>>,
}

/// Runs the checks. Each builds on the earlier ones.
pub(super) fn run(bin: &Path, tally: &mut Tally) -> Result<()> {
    let mut it = Interop::start(bin)?;
    let mut check = |claim, check: fn(&mut Interop) -> Result<()>| {
        report(tally, KAFKA, claim, || check(&mut it));
    };
    check("we verify, dump and restore what Kafka tiered", |it| {
        it.tier("plain", JAVA)?;
        copy_tree(&it.cli.dir.join("bucket"), &it.cli.dir.join("saved"))?;
        it.inspect("bucket", "plain", false)
    });
    check("we build a replica from Kafka's segments and serve them", |it| {
        it.move_to("plain", OURS)
    });
    check("Kafka builds a replica from our segments and serves them", |it| {
        it.tier("ours", OURS)?;
        it.move_to("ours", JAVA)?;
        it.inspect("bucket", "ours", false)
    });
    it.cluster.node(JAVA).properties.push_str(COMPRESSED);
    report(tally, KAFKA, "Kafka serves and extends a restored partition", || it.recreate("plain"));
    report(
        tally,
        KAFKA,
        "we read, serve and delete compressed chunks under another prefix",
        || {
            it.tier("compressed", JAVA)?;
            it.inspect("bucket/moved", "compressed", true)?;
            it.move_to("compressed", OURS)?;
            it.delete("bucket/moved", "compressed")
        },
    );
    Ok(())
}

impl Interop {
    fn start(bin: &Path) -> Result<Self> {
        let programs = Programs::ready(Some(&bin.join("alluvium-broker")))?;
        let shared = format!("{TEST_PROPERTIES}broker.session.timeout.ms=30000");
        let kinds = [Kind::Java, Kind::Alluvium];
        let mut cluster = Cluster::new(&programs, "tiered", 1, &kinds, &shared)?;
        let bucket = cluster.dir.join("bucket");
        fs::create_dir(&bucket)?;
        for id in [JAVA, OURS] {
            cluster.node(id).properties =
                format!("{PROPERTIES}\nrsm.config.storage.root={}", bucket.display());
        }
        cluster.node(CONTROLLER).properties =
            "broker.heartbeat.interval.ms=5000\nremote.log.storage.system.enable=true".into();
        cluster.node(JAVA).class_path = plugin(&programs.kafka)?;
        cluster.start(&[CONTROLLER, JAVA])?;
        // Our broker joins later, so that the transaction coordinator is on the Java broker.
        let mut client = Client::start(&programs.kafka, &cluster.bootstrap())?;
        client.run(&["open", "idempotent"])?;
        client.run(&["open", "transactional", "transactional.id=tiered"])?;
        cluster.start(&[OURS])?;
        let (cli, time) = (Cli::new(bin, cluster.dir.clone())?, SystemClock.now().get());
        Ok(Self { cluster, client, cli, time, originals: BTreeMap::new() })
    }

    /// Writes [`SEGMENTS`] to a new topic, and waits until only the last one is local.
    fn tier(&mut self, topic: &'static str, broker: i32) -> Result<()> {
        self.cluster.create(topic, &[&[broker]], "remote.storage.enable=true segment.ms=60000")?;
        let mut is_open = false;
        for (base, producer, marker) in SEGMENTS {
            if producer == "transactional" && !is_open {
                self.client.run(&["begin", producer])?;
            }
            self.client.send(producer, topic, &self.records(base))?;
            if let Some(marker) = marker {
                self.client.run(&["end", producer, marker])?;
                self.client.run(&["await", topic, "end", &(base + 11).to_string()])?;
            }
            is_open = producer == "transactional" && marker.is_none();
        }
        let segments = self.segments(topic, broker)?;
        ensure!(segments.len() == SEGMENTS.len(), "the segments are {segments:?}");
        self.originals.insert(topic, concat(&segments[..SEGMENTS.len() - 1])?);
        self.cluster.driver.run(&format!("configure {topic} local.retention.bytes=1"))?;
        self.client.run(&["await", topic, "local-start", &LOCAL_START.to_string()]).map(drop)
    }

    /// Runs `verify`, `dump` and `restore` on a topic's objects.
    fn inspect(&mut self, bucket: &str, topic: &str, is_compressed: bool) -> Result<()> {
        let (bucket, id) = (self.cli.dir.join(bucket), self.topic_id(topic)?);
        let objects = workspace::entries(&bucket.join(format!("{topic}-{id}/0")))?;
        let manifest = fs::read_to_string(objects.last().context("the bucket is empty")?)?;
        ensure!(manifest.contains(&format!("\"compression\":{is_compressed}")), "{manifest}");
        let url =
            format!("file://{} --topic {topic}", bucket.to_string_lossy().replace(' ', "%20"));
        self.cli.exits(0, &format!("verify {url}"))?;
        for isolation in ISOLATIONS {
            let lines =
                self.cli.json(&format!("dump --values utf8 --isolation {isolation} {url}"))?;
            let records = lines.iter().filter(|it| it["value"].is_string());
            let found: Vec<_> = records.map(|it| json!([it["offset"], it["value"]])).collect();
            let expected = self.expected(isolation, LOCAL_START).into_iter();
            let expected = expected
                .map(|it| json!([it.offset, it.value.as_deref().map(String::from_utf8_lossy)]));
            ensure!(found == expected.collect::<Vec<_>>(), "the {isolation} dump differs");
        }
        self.cli.exits(0, &format!("restore {url} restored"))?;
        self.cli.exits(0, "verify restored")?;
        let restored = workspace::segments(&self.cli.dir.join(format!("restored/{topic}-0")))?;
        same_bytes(&concat(&restored)?, &self.originals[topic])
    }

    /// Moves a topic's only replica, and reads both tiers from the new leader.
    fn move_to(&mut self, topic: &str, broker: i32) -> Result<()> {
        self.cluster.reassign(topic, &[&[broker]])?;
        let local = self.segments(topic, broker)?;
        let first = format!("{LOCAL_START:020}.log");
        ensure!(local.first().is_some_and(|it| it.ends_with(first)), "the replica has {local:?}");
        self.consume(topic, LOCAL_START + 10)?;
        let timestamp = self.records(31)[4].timestamp;
        let partitions = json!([{"partitionIndex": 0, "timestamp": timestamp}]);
        let request =
            json!({"replicaId": -1, "topics": [{"name": topic, "partitions": partitions}]});
        let found = self.cluster.call(broker, "ListOffsets", 1, &request)?;
        ensure!(found["topics"][0]["partitions"][0]["offset"] == 35, "the lookup returned {found}");
        Ok(())
    }

    /// Deletes a topic, and waits until its objects are deleted.
    fn delete(&mut self, bucket: &str, topic: &str) -> Result<()> {
        let id = self.topic_id(topic)?;
        let objects = self.cli.dir.join(format!("{bucket}/{topic}-{id}/0"));
        self.cluster.driver.run(&format!("delete {topic}"))?;
        eventually("the deletion of the topic's objects", || {
            ensure!(!objects.exists() || workspace::entries(&objects)?.is_empty(), "some remain");
            Ok(())
        })
    }

    /// Deletes a topic, and restores its saved objects into a new topic without tiered storage.
    fn recreate(&mut self, topic: &str) -> Result<()> {
        self.delete("bucket", topic)?;
        self.cluster.create(topic, &[&[JAVA]], "")?;
        eventually("the new partition", || self.segments(topic, JAVA))?;
        let id = self.topic_id(topic)?;
        self.cluster.node(JAVA).stop()?;
        fs::remove_dir_all(self.cli.dir.join(format!("data-{JAVA}/{topic}-0")))?;
        let restored = self.cli.exits(0, &format!("restore saved data-{JAVA} --set-topic-id {id}"));
        self.cluster.start(&[JAVA]).and(restored)?;
        self.cluster.await_in_sync(topic)?;
        self.client.run(&["open", "new"])?;
        self.client.send("new", topic, &self.records(LOCAL_START))?;
        self.consume(topic, LOCAL_START + 10)
    }

    fn consume(&mut self, topic: &str, end: i64) -> Result<()> {
        for isolation in ISOLATIONS {
            let found = self.client.read(topic, isolation, end)?;
            let offsets: Vec<_> = found.2.iter().map(|it| it.offset).collect();
            ensure!(found == (0, end, self.expected(isolation, end)), "{isolation}: {offsets:?}");
        }
        Ok(())
    }

    fn expected(&self, isolation: &str, end: i64) -> Vec<Seen> {
        let is_hidden = |base| isolation == "read_committed" && ABORTED.contains(&base);
        let visible = SEGMENTS.iter().filter(|it| it.0 < end && !is_hidden(it.0));
        visible.flat_map(|it| self.records(it.0)).collect()
    }

    /// Returns a segment's records. Their timestamps cause a roll, and are in the future so that a
    /// marker causes none.
    fn records(&self, base: i64) -> Vec<Seen> {
        (base..base + 10).map(|offset| Seen::sample(offset, self.time + base * 60_000)).collect()
    }

    fn segments(&self, topic: &str, broker: i32) -> Result<Vec<PathBuf>> {
        let dir = self.cluster.nodes[&broker].partition_dir(topic, 0);
        workspace::segments(&dir.with_context(|| format!("broker {broker} lacks {topic}"))?)
    }

    fn topic_id(&mut self, topic: &str) -> Result<String> {
        Ok(self.client.run(&["describe", topic])?.remove(1))
    }
}

fn concat(files: &[PathBuf]) -> Result<Vec<u8>> {
    Ok(files.iter().map(fs::read).collect::<Result<Vec<_>, _>>()?.concat())
}

/// Fetches the plugin, compiles its compatibility class, and returns their class path.
pub(crate) fn plugin(kafka: &Kafka) -> Result<Vec<String>> {
    let dir = kafka::fetch("xtask/java/aiven/pom.xml", "aiven-1.0.0")?;
    let mut javac = workspace::command("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", kafka.class_path(), "-d"]);
    workspace::run(javac.arg(&dir).arg("xtask/java/aiven/ByteBufferInputStream.java"))?;
    Ok(vec![dir.display().to_string(), format!("{}/*", dir.display())])
}
