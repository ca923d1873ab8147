//! The broker's outbound connections, key stores and secrets.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Result, ensure};
use fs_err as fs;
use serde_json::json;
use xtask::workspace;
use xtask_rig::cluster::security::{
    ADMIN, Format, Login, PLAIN, SCRAM_512, SCRAM_MODULE, SECRET, password,
};
use xtask_rig::cluster::{Acl, CONTROLLER, Certificate, Cluster, Kind, Operation, Resource};
use xtask_rig::wait::{TIMEOUT, until, within};

use super::{BROKERS, add_user, is_served, write};

/// The controller's certificate has its address, but not the name `localhost`.
pub(super) fn hostname(cluster: &mut Cluster) -> Result<()> {
    let (id, port) = (4, cluster.node(CONTROLLER).port.number());
    cluster.add(id, Kind::Alluvium)?.properties =
        format!("controller.quorum.bootstrap.servers=localhost:{port}");
    cluster.secure(id)?;
    cluster.spawn(id)?;
    let node = cluster.node(id);
    until(TIMEOUT, &format!("the reason in {}", node.log.display()), || {
        ensure!(!node.is_ready(), "broker {id} joined the cluster");
        Ok(node.output().contains("not valid for name"))
    })?;
    node.kill()?;
    let request = json!({"endpointType": 1, "includeFencedBrokers": true});
    let found = cluster.call(1, "DescribeCluster", 2, &request)?["brokers"].take();
    ensure!(found.as_array().is_some_and(|it| it.len() == 3), "the brokers are {found}");
    // The name is the only obstacle.
    cluster.node(id).properties += "ssl.endpoint.identification.algorithm=\n";
    cluster.start(&[id])?;
    cluster.node(id).stop()
}

/// The follower's credential is created late, so the leader's refusals show that it uses SCRAM.
pub(super) fn outbound_scram(cluster: &mut Cluster) -> Result<()> {
    let (id, topic, login) = (5, "scram-replicated", Login::new(SCRAM_512, "replicator"));
    let Login { user, password, .. } = &login;
    let acl = Acl::allow(user, Operation::ClusterAction, Resource::Cluster, Acl::CLUSTER);
    cluster.set_acls(&[acl])?;
    cluster.add(id, Kind::Alluvium)?;
    cluster.secure(id)?;
    writeln!(
        cluster.node(id).properties,
        r#"inter.broker.listener.name=CLIENT
sasl.mechanism.inter.broker.protocol={SCRAM_512}
listener.name.client.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} \
  username="{user}" password="{password}";"#
    )?;
    cluster.start(&[id])?;
    let refusals = |it: &mut Cluster| it.node(1).output().matches("Failed authentication").count();
    let before = refusals(cluster);
    cluster.create(topic, &[&[1, id]], "min.insync.replicas=2")?;
    until(TIMEOUT, "the leader to refuse the follower", || Ok(refusals(cluster) > before))?;
    add_user(cluster, &login)?;
    write(cluster, topic)?;
    cluster.compare_replicas(topic)?;
    cluster.reassign(topic, &[&[1]])?;
    cluster.node(id).stop()
}

/// Kafka reloads a store only after a config change. Alluvium also polls the file.
pub(super) fn reload(cluster: &mut Cluster) -> Result<()> {
    for id in BROKERS {
        let (name, format) = (format!("node-{id}"), Format::of(id));
        let session = cluster.log_in(id, &Login::new(PLAIN, ADMIN))?;
        let replace = |cluster: &mut Cluster, store| {
            let certificate = cluster.authority()?.issue(&name, "Nodes")?;
            anyhow::Ok((cluster.write_store(id, store, format, &certificate.path)?, certificate))
        };
        if cluster.node(id).kind == Kind::Alluvium {
            let (_, certificate) = replace(cluster, "client")?;
            await_certificate(cluster, id, &certificate)?;
        }
        let (path, certificate) = replace(cluster, "dynamic")?;
        let prefix = "listener.name.client.ssl.keystore";
        let location = format!("{prefix}.location={}", path.display());
        let (broker, secret) =
            (format!("@{id}"), format!("{prefix}.password={}", password("store")));
        let mut words = vec!["configure", &broker, &location];
        words.extend((format != Format::Pem).then_some(secret.as_str()));
        cluster.driver.run_words(&words)?;
        await_certificate(cluster, id, &certificate)?;
        ensure!(is_served(cluster, session)?, "broker {id} closed an open connection");
    }
    Ok(())
}

fn await_certificate(cluster: &mut Cluster, id: i32, expected: &Certificate) -> Result<()> {
    within(Duration::from_secs(30), &format!("broker {id} to reload its key store"), || {
        let session = cluster.connect(id, &cluster.anonymous()?)?;
        let is_new = cluster.driver.certificate(session)? == expected.der;
        ensure!(is_new, "it does not present {}", expected.path.display());
        Ok(())
    })
}

/// Runs after the checks that send wrong passwords and set a password as a dynamic config.
pub(super) fn secrets(cluster: &mut Cluster) -> Result<()> {
    for id in BROKERS {
        let resources = json!([{"resourceType": 4, "resourceName": id.to_string()}]);
        let request = json!({"resources": resources, "includeSynonyms": true});
        let found = cluster.call(id, "DescribeConfigs", 4, &request)?["results"][0].take();
        ensure!(found["configs"][0].is_object(), "broker {id} describes no config: {found}");
        let mut configs = found["configs"].as_array().into_iter().flatten();
        let leak = configs.find(|it| it.to_string().contains(SECRET));
        ensure!(leak.is_none(), "broker {id} describes a password: {leak:?}");
    }
    let mut logs = workspace::entries(&cluster.dir)?;
    logs.retain(|it| workspace::has_extension(it, &["log"]));
    ensure!(logs.len() >= cluster.nodes.len(), "only {} logs exist", logs.len());
    for log in logs {
        let text = fs::read_to_string(&log)?;
        let leak = text.lines().position(|it| it.contains(SECRET) || it.contains("PRIVATE KEY"));
        ensure!(leak.is_none(), "{} has a secret at line index {leak:?}", log.display());
    }
    Ok(())
}
