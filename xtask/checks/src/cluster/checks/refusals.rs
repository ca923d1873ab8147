//! Configurations, disks and cluster features that the broker must refuse, naming the reason.

use std::fs;
use std::process::ExitStatus;

use anyhow::{Result, ensure};
use serde_json::json;
use xtask_rig::broker::Broker;
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind, TEST_PROPERTIES};
use xtask_rig::wait::eventually;

use super::{Check, Probe};

pub(super) const CHECKS: &[Check] = &[
    ("a Kerberos listener", kerberos),
    ("a standalone broker's disk", standalone_disk),
    ("another cluster's disk", foreign_disk),
    ("a tiered topic", tiered_topic),
    ("a newer metadata version", newer_metadata),
    ("an authorizer, and ACLs without one", acls),
];

/// Lets the controller accept tiered topics.
pub(super) const CONTROLLER_PROPERTIES: &str = "remote.log.storage.system.enable=true";

const AUTHORIZER: &str = "
super.users=User:ANONYMOUS
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// `sasl.enabled.mechanisms` defaults to GSSAPI.
fn kerberos(cluster: &mut Cluster) -> Result<()> {
    let protocols = "PLAINTEXT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT";
    cluster.add(4, Kind::Alluvium)?.properties =
        format!("listener.security.protocol.map={protocols}");
    refuses_to_join(cluster, 4, "GSSAPI")
}

fn standalone_disk(cluster: &mut Cluster) -> Result<()> {
    let (data, log) = (cluster.dir.join("data-5"), cluster.dir.join("node-5.log"));
    Broker::start(&cluster.programs.broker, &data, &log, &[])?.stop()?;
    refuses_disk(cluster, 5)
}

fn foreign_disk(cluster: &mut Cluster) -> Result<()> {
    let data = cluster.dir.join("data-6");
    fs::create_dir(&data)?;
    let ids = "node.id=6\ncluster.id=QW5vdGhlckNsdXN0ZXIwMA\ndirectory.id=QW5vdGhlckRpcmVjdG9yeQ";
    fs::write(data.join("meta.properties"), format!("version=1\n{ids}\n"))?;
    refuses_disk(cluster, 6)
}

fn refuses_disk(cluster: &mut Cluster, id: i32) -> Result<()> {
    let meta = cluster.add(id, Kind::Alluvium)?.log_dirs[0].join("meta.properties");
    let before = fs::read(&meta)?;
    refuses_to_join(cluster, id, "cluster id")?;
    ensure!(fs::read(&meta)? == before, "the broker changed {}", meta.display());
    Ok(())
}

fn tiered_topic(cluster: &mut Cluster) -> Result<()> {
    cluster.driver.run("create tiered [[2]] remote.storage.enable=true")?;
    eventually("the refusal", || names_reason(cluster, 2, "remote.storage.enable"))?;
    cluster.create("local", &[&[2]], "")?;
    Probe::new(2, "local").until(cluster, "NONE")?;
    Probe::new(2, "tiered").expect(cluster, "NOT_LEADER_OR_FOLLOWER")
}

/// Kafka formats a cluster with its next, unreleased metadata version if those are enabled.
fn newer_metadata(cluster: &mut Cluster) -> Result<()> {
    let mut newer =
        Cluster::new(&cluster.programs, "newer", 1, &[Kind::Alluvium], TEST_PROPERTIES)?;
    newer.node(CONTROLLER).properties.push_str("unstable.feature.versions.enable=true");
    newer.start(&[CONTROLLER])?;
    refuses_to_join(&mut newer, 1, "metadata.version")
}

fn acls(cluster: &mut Cluster) -> Result<()> {
    cluster.node(CONTROLLER).kill()?;
    cluster.node(CONTROLLER).properties.push_str(AUTHORIZER);
    cluster.start(&[CONTROLLER])?;
    // Denies a user all operations on one topic.
    let acl = json!({
        "resourceType": 2, "resourceName": "private", "resourcePatternType": 3,
        "principal": "User:guest", "host": "*", "operation": 2, "permissionType": 2
    });
    // The controller accepts requests before it has replayed its log and become active.
    eventually("the ACL's creation", || {
        let response = cluster.call(CONTROLLER, "CreateAcls", 3, &json!({"creations": [acl]}))?;
        ensure!(response["results"][0]["errorCode"] == 0, "CreateAcls returned {response}");
        Ok(())
    })?;
    for id in 1..=3 {
        // A running broker notices either the authorizer or the ACL first.
        check_status(id, cluster.node(id).wait_exit()?)?;
        names_reason(cluster, id, "has an authorizer")
            .or_else(|_| names_reason(cluster, id, "the cluster has ACLs"))?;
    }
    cluster.add(7, Kind::Alluvium)?;
    refuses_to_join(cluster, 7, "has an authorizer")?;
    // The ACL stays in the metadata log, where the authorizers of Java brokers would read it.
    let controller = cluster.node(CONTROLLER);
    controller.kill()?;
    controller.properties = controller.properties.replace(AUTHORIZER, "");
    cluster.start(&[CONTROLLER])?;
    refuses_to_join(cluster, 7, "the cluster has ACLs")
}

fn refuses_to_join(cluster: &mut Cluster, id: i32, reason: &str) -> Result<()> {
    cluster.spawn(id)?;
    check_status(id, cluster.node(id).wait_exit()?)?;
    names_reason(cluster, id, reason)?;
    ensure!(!cluster.node(id).is_ready(), "broker {id} served before it exited");
    Ok(())
}

fn check_status(id: i32, status: ExitStatus) -> Result<()> {
    ensure!(matches!(status.code(), Some(1 | 2)), "broker {id} ended with {status}");
    Ok(())
}

fn names_reason(cluster: &mut Cluster, id: i32, reason: &str) -> Result<()> {
    let node = cluster.node(id);
    ensure!(node.output().contains(reason), "`{reason}` is not in {}", node.log.display());
    Ok(())
}
