//! Clients that every broker must refuse. The Java broker confirms each expectation.

use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use xtask_rig::cluster::security::{ADMIN, Identity, Login, PLAIN, SCRAM_256, SCRAM_512, password};
use xtask_rig::cluster::{Acl, Authority, Cluster, Operation, Resource};

use super::outcome::TOPIC_AUTHORIZATION_FAILED;
use super::requests::{Topic, fetch_body};
use super::{BROKERS, SPREAD, expect_refusal, is_served};

pub(super) fn passwords(cluster: &mut Cluster) -> Result<()> {
    for id in BROKERS {
        for mechanism in [PLAIN, SCRAM_256, SCRAM_512] {
            let wrong = Login { password: password(ADMIN), ..Login::new(mechanism, "consumer") };
            for login in [wrong, Login::new(mechanism, "unknown")] {
                let what = format!("{mechanism} as {} on broker {id}", login.user);
                let session = cluster.connect(id, &cluster.anonymous()?)?;
                expect_refusal(cluster.driver.authenticate(session, &login), &what)?;
                ensure!(!is_served(cluster, session)?, "a request was served after {what}");
            }
        }
    }
    Ok(())
}

/// The foreign authority has the trusted one's name, so that the client presents its certificate.
pub(super) fn certificates(cluster: &mut Cluster) -> Result<()> {
    let (own, foreign) = (cluster.authority()?, Authority::new(&cluster.dir.join("foreign"))?);
    let cases = [
        ("valid", Some(own.issue(ADMIN, "Clients")?)),
        ("expired", Some(own.issue_until(ADMIN, "Clients", 2020)?)),
        ("foreign", Some(foreign.issue(ADMIN, "Clients")?)),
        ("missing", None),
    ];
    for (case, certificate) in cases {
        let certificate = certificate.map(|it| it.path);
        let identity = Identity { certificate, ..cluster.anonymous()? };
        for id in BROKERS {
            let port = cluster.node(id).internal_port.number();
            let session = cluster.driver.open(port, &identity)?;
            let served = is_served(cluster, session)?;
            ensure!(
                served == (case == "valid"),
                "broker {id}, {case} certificate: served={served}"
            );
        }
    }
    Ok(())
}

pub(super) fn early_requests(cluster: &mut Cluster) -> Result<()> {
    let versions = json!({"clientSoftwareName": "driver", "clientSoftwareVersion": "1"});
    let handshake = json!({"mechanism": PLAIN});
    // Twice the default of `sasl.server.max.receive.size`.
    let oversized = json!({"authBytes": BASE64_STANDARD.encode(vec![b'x'; 1 << 20])});
    for id in BROKERS {
        for (api, version, body) in
            [("ApiVersions", 3, &versions), ("SaslHandshake", 1, &handshake)]
        {
            let session = cluster.connect(id, &cluster.anonymous()?)?;
            let found = cluster.driver.ask(session, api, version, body)?;
            ensure!(found["errorCode"] == 0, "broker {id} answered {api} with {found}");
            // After a handshake, Kafka sends an error response without data before it disconnects.
            let found = cluster.driver.ask(session, "Metadata", 12, &json!({"topics": []}))?;
            let has_data = found["brokers"][0].is_object();
            ensure!(!has_data, "broker {id} answered Metadata after {api} with {found}");
            ensure!(!is_served(cluster, session)?, "broker {id} kept the connection open");
        }
        let session = cluster.connect(id, &cluster.anonymous()?)?;
        cluster.driver.ask(session, "SaslHandshake", 1, &handshake)?;
        let found = cluster.driver.ask(session, "SaslAuthenticate", 2, &oversized)?;
        ensure!(found.is_null(), "broker {id} read a 1 MiB token and answered {found}");
    }
    Ok(())
}

/// The client may do anything with the topic, but lacks `ClusterAction`.
pub(super) fn false_replica(cluster: &mut Cluster) -> Result<()> {
    let topic = Topic::create(cluster, "posed")?;
    cluster.set_acls(&[Acl::allow("consumer", Operation::All, Resource::Topic, topic.name)])?;
    for (partition, replicas) in (0..).zip(SPREAD) {
        let (leader, follower) = (replicas[0], replicas[1]);
        let session = cluster.log_in(leader, &Login::new(PLAIN, "consumer"))?;
        for version in [4, 12, 17] {
            for (replica, expected) in [(-1, 0), (follower, TOPIC_AUTHORIZATION_FAILED)] {
                let request = fetch_body(&[&topic], partition, replica);
                let found = cluster.driver.ask(session, "Fetch", version, &request)?;
                ensure!(
                    found["responses"][0]["partitions"][0]["errorCode"] == expected,
                    "broker {leader} answered Fetch v{version} of replica {replica} with {found}"
                );
            }
        }
    }
    Ok(())
}
