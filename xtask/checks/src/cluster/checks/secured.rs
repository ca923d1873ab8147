//! A mixed cluster with `SASL_SSL` for clients, mutual TLS between nodes, and ACLs.

mod authentication;
mod matrix;
mod nodes;
mod outcome;
mod requests;
mod revocation;

use std::fmt::Write;

use anyhow::{Result, ensure};
use serde_json::json;
use xtask_rig::cluster::security::{Login, PLAIN, SCRAM_256, SCRAM_512, password};
use xtask_rig::cluster::{Acl, Cluster, Operation, Resource, Session};
use xtask_rig::wait::eventually;

pub(super) use self::matrix::{compare_apis, compare_coordinators};
use super::{Check, ROTATED, SPREAD, movement, write};
use crate::clients::{Target, run_basics};

pub(super) const CHECKS: &[Check] = &[
    ("the Java client, librdkafka and franz-go use groups and transactions", clients),
    ("a partition moves from Kafka to Alluvium and back under load", movement::there_and_back),
    ("replicas are byte-identical with either implementation leading", identical),
    ("a topic is auto-created with the client's principal", auto_creation),
    ("a revoked ACL applies to open connections and fetch sessions", revocation::acl),
    ("a revoked credential fails new connections and reauthentication", revocation::credential),
    ("a session is closed unless it reauthenticates", revocation::expiry),
    ("a wrong password is refused", authentication::passwords),
    ("expired, foreign and missing client certificates are refused", authentication::certificates),
    ("a request before authentication is refused", authentication::early_requests),
    ("a client that poses as a replica is refused", authentication::false_replica),
    ("a broker does not join a controller whose certificate lacks its name", nodes::hostname),
    ("a follower authenticates to a Java leader with SCRAM", nodes::outbound_scram),
    ("a new key store is served without a restart", nodes::reload),
    ("no password is in a log or in DescribeConfigs", nodes::secrets),
];

/// The Java broker, and then the Alluvium brokers.
const BROKERS: [i32; 3] = [1, 2, 3];

/// The lifetime of SCRAM-SHA-256 sessions. Sessions of the other mechanisms do not expire.
const LIFETIME_MS: u64 = 5_000;

/// Secures and starts the cluster, and creates the users and the internal topics.
pub(super) fn start(cluster: &mut Cluster) -> Result<()> {
    for node in cluster.nodes.values_mut() {
        // No check kills a broker, and fencing under CPU load would change the compared metadata.
        writeln!(
            node.properties,
            "broker.session.timeout.ms=60000
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
share.coordinator.state.topic.num.partitions=1
listener.name.client.scram-sha-256.connections.max.reauth.ms={LIFETIME_MS}"
        )?;
    }
    cluster.start_secured()?;
    // A broker creates these with its own principal, which has no `Create` permission here.
    cluster.create("__consumer_offsets", &[&[1, 2, 3]], "cleanup.policy=compact")?;
    cluster.create("__transaction_state", &[&[1, 2]], "cleanup.policy=compact")?;
    for user in ["consumer", "application"] {
        add_user(cluster, &Login::new(SCRAM_256, user))?;
        add_user(cluster, &Login::new(SCRAM_512, user))?;
    }
    Ok(())
}

/// Creates a SCRAM credential, and waits until every broker accepts it.
fn add_user(cluster: &mut Cluster, login: &Login) -> Result<()> {
    cluster.driver.run_words(&["scram", &login.user, login.mechanism, &login.password])?;
    for id in BROKERS {
        eventually("the new credential", || cluster.log_in(id, login))?;
    }
    Ok(())
}

/// Returns whether a broker answers a request that requires authentication.
fn is_served(cluster: &mut Cluster, session: Session) -> Result<bool> {
    Ok(!cluster.driver.ask(session, "Metadata", 12, &json!({"topics": []}))?.is_null())
}

/// Fails unless `result` is the error `SASL_AUTHENTICATION_FAILED`.
fn expect_refusal<T>(result: Result<T>, what: &str) -> Result<()> {
    let found = result.map_or_else(|error| format!("{error:#}"), |_| "it succeeded".to_owned());
    ensure!(found.contains("SaslAuthenticationException"), "{what} was not refused: {found}");
    Ok(())
}

/// Each client uses another mechanism. None is a super user.
fn clients(cluster: &mut Cluster) -> Result<()> {
    let (user, prefix) = ("application", "secured-");
    let allow = |resource| Acl::allow(user, Operation::All, resource, prefix).prefixed();
    cluster.set_acls(&[Resource::Topic, Resource::Group, Resource::TransactionalId].map(allow))?;
    let (bootstrap, password) = (&cluster.node(2).port.to_string(), password(user));
    let authority = cluster.authority()?.path().display().to_string();
    let envs = [SCRAM_256, SCRAM_512, PLAIN].map(|mechanism| {
        [
            ("SASL_MECHANISM", mechanism),
            ("SASL_USERNAME", user),
            ("SASL_PASSWORD", &password),
            ("SSL_CA_LOCATION", &authority),
        ]
    });
    let target = |env| Target { bootstrap, prefix, replication_factor: 3, transactions: true, env };
    let targets = envs.iter().map(|env| target(&env[..]));
    let targets: Vec<_> =
        ["kafka-clients", "librdkafka", "franz-go"].into_iter().zip(targets).collect();
    // The transactions of every client go to an Alluvium leader.
    for ((name, _), replicas) in targets.iter().zip([SPREAD[1], SPREAD[2], SPREAD[1]]) {
        cluster.create(&format!("{prefix}transactions-{name}"), &[replicas], "")?;
    }
    run_basics(&cluster.programs.kafka, &targets)
}

fn identical(cluster: &mut Cluster) -> Result<()> {
    let topic = "replicated";
    cluster.create(topic, SPREAD, "min.insync.replicas=2")?;
    cluster.driver.start_load(topic, super::RATE)?;
    cluster.driver.await_progress(topic)?;
    cluster.reassign(topic, ROTATED)?;
    write(cluster, topic)?;
    cluster.compare_replicas(topic)
}

/// The brokers' own principal may not create topics.
fn auto_creation(cluster: &mut Cluster) -> Result<()> {
    let allow = |operation| Acl::allow("producer", operation, Resource::Topic, "auto-").prefixed();
    cluster.set_acls(&[Operation::Create, Operation::Describe].map(allow))?;
    for id in BROKERS {
        let session = cluster.log_in(id, &Login::new(PLAIN, "producer"))?;
        let topics = json!([{"name": format!("auto-{id}")}]);
        let request = json!({"topics": topics, "allowAutoTopicCreation": true});
        eventually("the topic's creation", || {
            let found = cluster.driver.ask(session, "Metadata", 12, &request)?["topics"][0].take();
            ensure!(found["errorCode"] == 0, "broker {id} answered {found}");
            Ok(())
        })?;
        cluster.await_in_sync(&format!("auto-{id}"))?;
    }
    Ok(())
}
