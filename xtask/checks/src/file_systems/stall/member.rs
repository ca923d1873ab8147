//! The cluster around the broker under test, which has two disks and one runtime thread.

use std::fmt::Write;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use fs_err as fs;
use serde_json::json;
use xtask_rig::cluster::{Authority, CONTROLLER, Cluster, Kind, Programs, TEST_PROPERTIES};
use xtask_rig::device::Device;
use xtask_rig::port::Port;
use xtask_rig::wait::eventually;

use super::REQUEST_MEMORY;
use crate::tiered::interop;

/// The Java broker. It has the transaction log and the remote log metadata.
pub(super) const COORDINATOR: i32 = 1;
/// The broker under test.
pub(super) const SUBJECT: i32 = 2;
/// Follows the subject, and leads the partitions that the subject follows.
pub(super) const PEER: i32 = 3;
/// The follower that is catching up when a stall begins.
pub(super) const LAGGARD: i32 = 4;
/// The follower that restarts during a stall.
pub(super) const RESTARTED: i32 = 5;

const WORKER_THREADS: &str = "TOKIO_WORKER_THREADS";

/// Within one stall, a waiting follower leaves the ISR, and a restarted broker can register.
const TIMEOUTS: &str = "replica.lag.time.max.ms=6000\nbroker.session.timeout.ms=6000";

/// Each fetch waits for 50 ms and returns one large batch.
const SLOW_FETCHES: &str = "replica.fetch.max.bytes=100000
replica.fetch.min.bytes=10000000
replica.fetch.wait.max.ms=50
";

pub(super) struct Member {
    // The brokers must exit before the disks are unmounted, so this field is first.
    pub(super) cluster: Cluster,
    pub(super) healthy: Device,
    pub(super) stalling: Device,
    pub(super) addresses: Addresses,
    _tls_port: Port,
}

/// What a client needs to connect.
#[derive(Clone, Debug)]
pub(super) struct Addresses {
    pub(super) coordinator: String,
    pub(super) subject: String,
    pub(super) subject_tls: String,
    pub(super) peer: String,
    /// The PEM file of the authority that has signed the subject's certificate.
    pub(super) authority: PathBuf,
}

impl Member {
    pub(super) fn start(programs: &Programs, file_system: &str) -> Result<Self> {
        // With its own device, the healthy disk does not depend on the machine's other I/O.
        let healthy = Device::mount_with(file_system, "defaults")?;
        let stalling = Device::mount_with(file_system, "defaults")?;
        let kinds = [Kind::Java, Kind::Alluvium, Kind::Alluvium, Kind::Alluvium, Kind::Alluvium];
        let name = format!("stall-{file_system}");
        let shared = format!("{TEST_PROPERTIES}{TIMEOUTS}");
        let mut cluster = Cluster::new(programs, &name, 1, &kinds, &shared)?;
        enable_tiering(&mut cluster)?;
        cluster.node(LAGGARD).properties += SLOW_FETCHES;

        let authority = Authority::new(&cluster.dir.join("certificates"))?;
        let tls_port = Port::reserve()?;
        let subject = cluster.node(SUBJECT);
        subject.log_dirs = [&healthy, &stalling].map(|it| it.root().join("data")).into();
        let listeners = format!(
            "PLAINTEXT://{},INTERNAL://{},SSL://{tls_port}",
            subject.port, subject.internal_port
        );
        writeln!(
            subject.properties,
            "listeners={listeners}
advertised.listeners={listeners}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL
ssl.keystore.type=PEM
ssl.keystore.location={}
{}",
            authority.issue("subject", "Nodes")?.path.display(),
            REQUEST_MEMORY.join("\n")
        )?;

        start_java_nodes(&mut cluster)?;
        limit_to_one_thread(&mut cluster)?;
        cluster.start_all()?;
        let addresses = Addresses {
            coordinator: cluster.node(COORDINATOR).port.to_string(),
            subject: cluster.node(SUBJECT).port.to_string(),
            subject_tls: tls_port.to_string(),
            peer: cluster.node(PEER).port.to_string(),
            authority: authority.path(),
        };
        Ok(Self { cluster, healthy, stalling, addresses, _tls_port: tls_port })
    }

    /// Shuts the subject down, and checks that both of its disks are still online.
    pub(super) fn stop(mut self) -> Result<()> {
        let subject = self.cluster.node(SUBJECT);
        subject.stop()?;
        for dir in &subject.log_dirs {
            let is_clean = dir.join(".kafka_cleanshutdown").is_file();
            ensure!(is_clean, "{} has no clean-shutdown marker", dir.display());
        }
        Ok(())
    }
}

fn enable_tiering(cluster: &mut Cluster) -> Result<()> {
    let bucket = cluster.dir.join("bucket");
    fs::create_dir(&bucket)?;
    for id in [SUBJECT, PEER, RESTARTED] {
        cluster.node(id).properties = format!(
            "{}\nrsm.config.chunk.size=65536\nrsm.config.storage.root={}\n",
            interop::PROPERTIES,
            bucket.display()
        );
    }
    cluster.node(CONTROLLER).properties = "remote.log.storage.system.enable=true".into();
    Ok(())
}

/// Creates the internal topics before the subject joins, so that no stall can reach them.
fn start_java_nodes(cluster: &mut Cluster) -> Result<()> {
    cluster.start(&[CONTROLLER, COORDINATOR])?;
    let replicas = [&[COORDINATOR][..]; 3];
    cluster.create("__remote_log_metadata", &replicas, "retention.ms=-1")?;
    eventually("the transaction coordinator", || {
        let request = json!({"key": "any", "keyType": 1});
        let found = cluster.call(COORDINATOR, "FindCoordinator", 1, &request)?;
        ensure!(found["errorCode"] == 0, "the broker reports {found}");
        Ok(())
    })
}

/// Sets tokio's variable, after proving that the broker's runtime reads it: tokio rejects 0.
fn limit_to_one_thread(cluster: &mut Cluster) -> Result<()> {
    cluster.node(SUBJECT).env = vec![(WORKER_THREADS.into(), "0".into())];
    let is_rejected = cluster.start(&[SUBJECT]).is_err();
    let subject = cluster.node(SUBJECT);
    ensure!(
        is_rejected && subject.output().contains(WORKER_THREADS),
        "the broker does not take its thread count from {WORKER_THREADS}; see {}",
        subject.log.display()
    );
    subject.env = vec![(WORKER_THREADS.into(), "1".into())];
    Ok(())
}
