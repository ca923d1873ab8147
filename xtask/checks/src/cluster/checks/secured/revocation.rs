//! Revokes ACLs and credentials, and lets sessions expire. The Java broker confirms each step.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use xtask_rig::cluster::security::{Login, PLAIN, SCRAM_256, SCRAM_512};
use xtask_rig::cluster::{Acl, Cluster, Operation, Resource, Session};
use xtask_rig::wait::{TIMEOUT, eventually, until};

use super::outcome::TOPIC_AUTHORIZATION_FAILED;
use super::requests::{Topic, fetch_body, produce_body};
use super::{BROKERS, LIFETIME_MS, add_user, expect_refusal, is_served};

/// Incremental fetches name no topic, so the broker must authorize the session's partitions.
pub(super) fn acl(cluster: &mut Cluster) -> Result<()> {
    let topic = Topic::create(cluster, "revoked")?;
    let allow = |operation| Acl::allow("consumer", operation, Resource::Topic, topic.name);
    let granted = [Operation::Read, Operation::Write].map(allow);
    cluster.set_acls(&granted)?;
    let mut readers = Vec::new();
    for id in BROKERS {
        for version in [12, 17] {
            // Alluvium keeps one fetch session per connection.
            let session = cluster.log_in(id, &Login::new(PLAIN, "consumer"))?;
            let mut request = fetch_body(&[&topic], id - 1, -1);
            request["sessionEpoch"] = 0.into();
            let found = cluster.driver.ask(session, "Fetch", version, &request)?;
            let fetch_session = found["sessionId"].as_i64().unwrap_or_default();
            ensure!(fetch_session != 0, "broker {id} opened no fetch session: {found}");
            request["sessionId"] = fetch_session.into();
            request["topics"] = json!([]);
            readers.push((id, session, version, request));
        }
    }
    let steps = [(&granted[..], 0), (&[], TOPIC_AUTHORIZATION_FAILED), (&granted, 0)];
    for (epoch, (acls, expected)) in (1..).zip(steps) {
        cluster.set_acls(acls)?;
        for (id, session, version, request) in &mut readers {
            let write = produce_body(&[&topic], *id - 1, None);
            let found = cluster.driver.ask(*session, "Produce", 9, &write)?;
            let code = &found["responses"][0]["partitionResponses"][0]["errorCode"];
            ensure!(*code == expected, "broker {id} answered Produce {epoch} with {found}");
            request["sessionEpoch"] = epoch.into();
            let found = cluster.driver.ask(*session, "Fetch", *version, request)?;
            let partition = &found["responses"][0]["partitions"][0];
            ensure!(
                partition["errorCode"] == expected && has_records(partition) == (expected == 0),
                "broker {id} answered Fetch v{version} in epoch {epoch} with {found}"
            );
        }
    }
    Ok(())
}

fn has_records(partition: &Value) -> bool {
    partition["recordsSizeInBytes"].as_i64().is_some_and(|size| size > 0)
}

/// As on Kafka, a session that does not expire outlives its credential.
pub(super) fn credential(cluster: &mut Cluster) -> Result<()> {
    let logins = [SCRAM_256, SCRAM_512].map(|it| Login::new(it, "temporary"));
    logins.iter().try_for_each(|it| add_user(cluster, it))?;
    let [expiring, lasting] = [log_in_all(cluster, &logins[0])?, log_in_all(cluster, &logins[1])?];
    for login in &logins {
        cluster.driver.run_words(&["scram", &login.user, login.mechanism])?;
        for id in BROKERS {
            eventually("the revocation", || expect_refusal(cluster.log_in(id, login), "a login"))?;
        }
    }
    for (id, session) in expiring {
        let what = format!("reauthentication on broker {id}");
        expect_refusal(cluster.driver.authenticate(session, &logins[0]), &what)?;
        ensure!(!is_served(cluster, session)?, "a request was served after the failed {what}");
    }
    for (id, session) in lasting {
        ensure!(is_served(cluster, session)?, "broker {id} closed a session without a lifetime");
    }
    Ok(())
}

/// Kafka accepts a reauthentication even after the session has expired, but no other request.
pub(super) fn expiry(cluster: &mut Cluster) -> Result<()> {
    let login = Login::new(SCRAM_256, "consumer");
    let (renewed, swapped) = (log_in_all(cluster, &login)?, log_in_all(cluster, &login)?);
    let start = Instant::now();
    for (id, session) in log_in_all(cluster, &login)? {
        until(TIMEOUT, "the session's expiry", || Ok(!is_served(cluster, session)?))?;
        let (elapsed, least) = (start.elapsed(), Duration::from_millis(LIFETIME_MS / 2));
        ensure!(elapsed >= least, "broker {id} closed the session after only {elapsed:?}");
    }
    for (id, session) in renewed {
        let lifetime = cluster.driver.authenticate(session, &login)?;
        ensure!(lifetime == LIFETIME_MS, "broker {id} reported a lifetime of {lifetime} ms");
        ensure!(is_served(cluster, session)?, "broker {id} closed a reauthenticated session");
    }
    for (id, session) in swapped {
        let result = cluster.driver.authenticate(session, &Login::new(SCRAM_256, "application"));
        expect_refusal(result, &format!("reauthentication as another user on broker {id}"))?;
    }
    Ok(())
}

fn log_in_all(cluster: &mut Cluster, login: &Login) -> Result<Vec<(i32, Session)>> {
    BROKERS.into_iter().map(|id| Ok((id, cluster.log_in(id, login)?))).collect()
}
