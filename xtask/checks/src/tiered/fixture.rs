//! A standalone broker and the CLI, which reach their own key prefix through the fault proxy.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;
use xtask::workspace;
use xtask_rig::cluster::{Kind, Node};
use xtask_rig::wait::eventually;

use super::cli::Cli;
use super::client::Client;
use super::proxy::Proxy;
use super::s3::{ACCESS_KEY, BUCKET, S3, SECRET};

/// Topic configs under which each batch is a segment, and only the active segment stays local.
pub(super) const TIERED: &str = "remote.storage.enable=true segment.ms=1 local.retention.bytes=1";

pub(super) struct Fixture<'a> {
    pub(super) s3: &'a S3,
    pub(super) proxy: Proxy,
    pub(super) broker: Node,
    pub(super) client: Client,
    pub(super) cli: Cli,
    pub(super) url: String,
    prefix: String,
}

impl<'a> Fixture<'a> {
    pub(super) fn new(s3: &'a S3, bin: &Path, dir: PathBuf) -> Result<Self> {
        fs::create_dir(&dir)?;
        let (proxy, broker) = (Proxy::start(s3.port())?, Node::new(1, Kind::Alluvium, &dir)?);
        let client = Client { address: broker.port.to_string(), value_bytes: 4096, end: 0 };
        let (prefix, mut cli) = (workspace::name(&dir), Cli::new(bin, dir)?);
        // Without an endpoint and keys, the client would contact the instance metadata service.
        cli.env = vec![
            format!("AWS_ENDPOINT_URL={}", proxy.endpoint),
            format!("AWS_ACCESS_KEY_ID={ACCESS_KEY}"),
            format!("AWS_SECRET_ACCESS_KEY={SECRET}"),
        ];
        Ok(Self { s3, proxy, broker, client, cli, url: format!("s3://{BUCKET}/{prefix}"), prefix })
    }

    /// Starts the broker, creates the topic and appends `count` batches.
    pub(super) fn start(&mut self, configs: &str, count: i64) -> Result<()> {
        self.restart()?;
        let common = "retention.ms=-1 file.delete.delay.ms=0 max.message.bytes=8388608";
        self.client.create(&format!("{common} {configs}"))?;
        self.client.append(count)
    }

    /// Kills the broker, removes the proxy's rule, and starts the broker with empty caches.
    pub(super) fn restart(&mut self) -> Result<()> {
        self.broker.kill()?;
        self.proxy.drain()?;
        let args = format!(
            "--data data --listen {}
            --set remote.log.storage.system.enable=true
            --set remote.log.manager.task.interval.ms=50
            --set log.initial.task.delay.ms=0
            --set rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage
            --set rsm.config.storage.s3.endpoint.url={}
            --set rsm.config.storage.s3.bucket.name={BUCKET}
            --set rsm.config.key.prefix={}/",
            self.broker.port, self.proxy.endpoint, self.prefix
        );
        self.broker.spawn(&self.cli.command("alluvium-broker", &args))?;
        self.broker.wait_ready()
    }

    pub(super) fn keys(&self) -> Result<Vec<String>> {
        self.s3.list(&self.prefix)
    }

    pub(super) fn partition_dir(&self) -> PathBuf {
        self.cli.dir.join("data/t-0")
    }

    /// Waits until a [`TIERED`] log has only its active segment on disk, and the bucket has exactly
    /// three objects for each other segment from `start` on.
    pub(super) fn await_tiered(&self, start: i64) -> Result<()> {
        let bases = start..self.client.end - 1;
        let expected: Vec<_> = bases.flat_map(|base| vec![format!("/{base:020}-"); 3]).collect();
        eventually("the uploads and deletions", || {
            let local = workspace::segments(&self.partition_dir())?.len();
            ensure!(local == 1, "{local} segments are local; see {}", self.broker.log.display());
            let keys = self.keys()?;
            let is_same = keys.iter().zip(&expected).all(|(key, base)| key.contains(base));
            ensure!(is_same && keys.len() == expected.len(), "the bucket has {keys:?}");
            Ok(())
        })
    }

    /// Restores the bucket, compares its batches with `offsets`, and returns the summary.
    pub(super) fn restore(&mut self, offsets: Range<i64>) -> Result<Value> {
        let summary = self.cli.json(&format!("restore {} restored", self.url))?.remove(0);
        self.cli.exits(0, "verify restored")?;
        let (dir, mut next) = (self.cli.dir.join("restored"), offsets.start);
        for segment in workspace::segments(&dir.join("t-0"))? {
            next = self.client.compare(&fs::read(segment)?, next)?;
        }
        ensure!(next == offsets.end, "the restored log ends at {next}, not {}", offsets.end);
        fs::remove_dir_all(dir)?;
        Ok(summary)
    }

    /// Fails if any run of the broker or the CLI printed the secret key or panicked.
    pub(super) fn check_output(&self) -> Result<()> {
        for log in [&self.broker.log, &self.cli.process.log].into_iter().filter(|it| it.exists()) {
            let output = fs::read_to_string(log)?;
            for text in [SECRET, "panicked at"] {
                ensure!(!output.contains(text), "{} contains `{text}`", log.display());
            }
        }
        Ok(())
    }
}
