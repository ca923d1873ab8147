//! Sends seeded requests under seeded ACL sets to Kafka and Alluvium, and compares the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use fs_err as fs;
use serde::Deserialize;
use serde_json::{Value, json};
use xtask_rig::cluster::security::{ADMIN, Identity, Login, PLAIN, SCRAM_512};
use xtask_rig::cluster::{Acl, Cluster, Operation, Partition, Resource, Session};
use xtask_rig::rng::Odds;
use xtask_rig::wait::eventually;

use super::outcome::{Scope, errors, is_denied};
use super::requests::{self, Arguments, Case, Topic};
use crate::cluster::image::same_json;

const JAVA: i32 = 1;

/// The number of random ACL sets.
const ROUNDS: usize = 12;

/// The names of the existing topics, groups and transactional IDs.
const NAMES: [&str; 4] = ["orders", "orders-eu", "ordinals", "payments"];
const PREFIXES: [&str; 5] = ["ord", "orders", "orders-", "pay", "*"];

/// The principal of a certificate that no mapping rule matches.
const GUEST: &str = "CN=guest,OU=Guests,O=Test";

/// The principals that are not super users.
const USERS: [&str; 4] = ["producer", "consumer", "auditor", GUEST];

/// The clients connect from 127.0.0.1 and 127.0.0.2.
const HOSTS: [&str; 7] =
    ["127.0.0.1", "127.0.0.2", "192.0.2.1", "127.0.0.0/8", "127.0.0.2/31", "192.0.2.0/24", "::/0"];

/// Compares every API that Alluvium advertises.
pub(in super::super) fn compare_apis(cluster: &mut Cluster, seed: u64) -> Result<()> {
    let topics = NAMES.iter().map(|name| Topic::create(cluster, name));
    let topics = topics.chain([Ok(Topic::unknown())]).collect::<Result<Vec<_>>>()?;
    commit_offsets(cluster, JAVA, &topics)?;
    let cases = [
        requests::PARTITION_CASES,
        requests::METADATA_CASES,
        requests::GROUP_CASES,
        requests::JAVA_COORDINATOR_CASES,
        requests::FORWARDED_CASES,
    ]
    .concat();
    let (mut matrix, mut rng) = (Matrix::new(cluster)?, Rng::with_seed(seed));
    for acls in acl_sets(&mut rng) {
        cluster.set_acls(&acls)?;
        for mut request in matrix.requests(&mut rng, &cases, &topics)? {
            let kafkas = matrix.send(cluster, &request)?;
            request.arguments.broker = pick(&mut rng, &[2, 3]);
            let ours = matrix.send(cluster, &request)?;
            matrix.compare(&acls, &request, &ours, &kafkas)?;
        }
    }
    matrix.finish(cluster, "apis", &cases)?;
    let mut missing: Vec<_> = matrix.versions.keys().collect();
    missing.retain(|api| cases.iter().all(|it| it.0 != *api));
    ensure!(missing.is_empty(), "the matrix has no request for {missing:?}");
    Ok(())
}

/// Compares whole group responses: first Kafka is the coordinator, and then Alluvium.
///
/// Removes the Java broker from the cluster, because Alluvium coordinates only without one.
pub(in super::super) fn compare_coordinators(cluster: &mut Cluster, seed: u64) -> Result<()> {
    let topics = NAMES.iter().map(|name| Topic::find(cluster, name));
    let topics = topics.chain([Ok(Topic::unknown())]).collect::<Result<Vec<_>>>()?;
    let cases: Vec<_> = requests::GROUP_CASES.iter().map(|it| (it.0, Scope::ALL, it.2)).collect();
    let (mut matrix, mut rng) = (Matrix::new(cluster)?, Rng::with_seed(!seed));
    let mut rounds = Vec::new();
    for acls in acl_sets(&mut rng) {
        cluster.set_acls(&acls)?;
        let requests = matrix.requests(&mut rng, &cases, &topics)?.into_iter();
        let recorded = requests.map(|it| Ok((matrix.send(cluster, &it)?, it)));
        rounds.push((acls, recorded.collect::<Result<Vec<_>>>()?));
    }
    cluster.node(JAVA).stop()?;
    let found = cluster.call(2, "UnregisterBroker", 0, &json!({"brokerId": JAVA}))?;
    ensure!(found["errorCode"] == 0, "UnregisterBroker returned {found}");
    let has_moved = |it: &Partition| it.leader > JAVA;
    let leader =
        cluster.await_partitions("__consumer_offsets", "a new leader", has_moved)?[0].leader;
    commit_offsets(cluster, leader, &topics)?;
    for (acls, recorded) in rounds {
        cluster.set_acls(&acls)?;
        for (kafkas, mut request) in recorded {
            request.arguments.broker = leader;
            let ours = matrix.send(cluster, &request)?;
            matrix.compare(&acls, &request, &ours, &kafkas)?;
        }
    }
    matrix.finish(cluster, "coordinators", &cases)
}

/// Creates the groups, each with an offset for every existing topic.
fn commit_offsets(cluster: &mut Cluster, coordinator: i32, topics: &[Topic]) -> Result<()> {
    let existing: Vec<_> = topics[..NAMES.len()].iter().collect();
    NAMES.iter().try_for_each(|group| {
        eventually("the group coordinator", || {
            let request = requests::commit_body(group, &existing);
            let found = cluster.call(coordinator, "OffsetCommit", 8, &request)?;
            ensure!(errors(&found).is_empty(), "broker {coordinator} answered {found}");
            Ok(())
        })
    })
}

/// Returns the empty set, a set that allows everything, and the random sets.
fn acl_sets(rng: &mut Rng) -> Vec<Vec<Acl>> {
    let resources = [Resource::Topic, Resource::Group, Resource::TransactionalId];
    let mut everything = resources.map(|it| Acl::allow("*", Operation::All, it, "*")).to_vec();
    everything.push(Acl::allow("*", Operation::All, Resource::Cluster, Acl::CLUSTER));
    let mut sets = vec![Vec::new(), everything.clone()];
    for round in 0..ROUNDS {
        let mut acls: Vec<_> = (0..20 + rng.u64(..60)).map(|_| random_acl(rng)).collect();
        // In these sets, only the denials matter.
        if round % 4 == 3 {
            acls.extend(everything.clone());
        }
        sets.push(acls);
    }
    sets
}

fn random_acl(rng: &mut Rng) -> Acl {
    use Operation::{
        All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
        IdempotentWrite, Read, Write,
    };
    let common = [All, Describe, DescribeConfigs, AlterConfigs];
    let (resource, specific): (_, &[_]) = match rng.u64(..8) {
        0..3 => (Resource::Topic, &[Read, Read, Write, Write, Create, Delete, Alter]),
        3..5 => (Resource::Group, &[Read, Read, Read, Delete]),
        5 => (Resource::TransactionalId, &[Write, Write, Write, Write]),
        _ => (Resource::Cluster, &[Create, Alter, ClusterAction, IdempotentWrite]),
    };
    let operation = pick(rng, &[&common, specific].concat());
    let (name, is_prefixed) = match (resource, rng.u64(..5)) {
        (Resource::Cluster, _) => (Acl::CLUSTER, false),
        (_, 0) => ("*", false),
        (_, 1 | 2) => (pick(rng, &PREFIXES), true),
        _ => (pick(rng, &NAMES), false),
    };
    let is_allowed = !rng.one_in(5);
    // A denial for all users would also stop the nodes.
    let stops_nodes =
        !is_allowed && resource == Resource::Cluster && matches!(operation, All | ClusterAction);
    let user = match rng.u64(..12) {
        0 | 1 if !stops_nodes => "*",
        2 => ADMIN,
        _ => pick(rng, &USERS),
    };
    let host = if rng.one_in(3) { pick(rng, &HOSTS) } else { "*" };
    Acl { host, is_prefixed, is_allowed, ..Acl::allow(user, operation, resource, name) }
}

fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.usize(..items.len())]
}

/// One request of one caller.
struct Request<'a> {
    caller: usize,
    case: Case,
    arguments: Arguments<'a>,
}

/// The callers, their open sessions and the results so far.
struct Matrix {
    callers: Vec<(&'static str, Identity)>,
    /// The sessions by caller and broker.
    sessions: BTreeMap<(usize, i32), Session>,
    /// The lowest and highest version of each API that Alluvium advertises.
    versions: BTreeMap<String, (i16, i16)>,
    comparisons: usize,
    /// Each API with whether Kafka denied it, for the callers that are not super users.
    seen: BTreeSet<(&'static str, bool)>,
    /// The number of differences and the first one, by API.
    differences: BTreeMap<&'static str, (usize, String)>,
    /// Every difference with its ACLs, request and responses, as JSON Lines.
    details: String,
}

impl Matrix {
    fn new(cluster: &mut Cluster) -> Result<Self> {
        let (anonymous, authority) = (cluster.anonymous()?, cluster.authority()?);
        let sasl = |mechanism, user, source| {
            (
                user,
                Identity { login: Some(Login::new(mechanism, user)), source, ..anonymous.clone() },
            )
        };
        let tls = |name, unit, source| {
            let certificate = Some(authority.issue(name, unit)?.path);
            anyhow::Ok(Identity { certificate, source, ..anonymous.clone() })
        };
        let callers = vec![
            sasl(PLAIN, "producer", "127.0.0.1"),
            sasl(SCRAM_512, "consumer", "127.0.0.2"),
            ("auditor", tls("Auditor", "Clients", "127.0.0.2")?),
            (GUEST, tls("guest", "Guests", "127.0.0.1")?),
            sasl(PLAIN, ADMIN, "127.0.0.1"),
        ];
        Ok(Self {
            callers,
            sessions: BTreeMap::new(),
            versions: advertised(cluster, 2)?,
            comparisons: 0,
            seen: BTreeSet::new(),
            differences: BTreeMap::new(),
            details: String::new(),
        })
    }

    /// Returns a request to the Java broker for each caller and case.
    fn requests<'a>(
        &self,
        rng: &mut Rng,
        cases: &[Case],
        topics: &'a [Topic],
    ) -> Result<Vec<Request<'a>>> {
        let mut requests = Vec::new();
        for case in cases {
            let range = self.versions.get(case.0);
            let &(min, max) = range.with_context(|| format!("{} is not advertised", case.0))?;
            // Produce versions 0 to 2 are advertised but not served.
            let min = if case.0 == "Produce" { 3 } else { min };
            let versions: Vec<_> = (min..=max).chain([min, max, max]).collect();
            for caller in 0..self.callers.len() {
                let (mut topics, mut names): (Vec<_>, _) = (topics.iter().collect(), NAMES);
                rng.shuffle(&mut topics);
                rng.shuffle(&mut names);
                topics.truncate(1 + rng.usize(..3));
                let arguments = Arguments {
                    version: pick(rng, &versions),
                    broker: JAVA,
                    topics,
                    shift: pick(rng, &[0, 0, 0, 1]),
                    groups: [names[0], names[1]],
                    transaction: pick(rng, &NAMES),
                    choice: rng.usize(..60),
                };
                requests.push(Request { caller, case: *case, arguments });
            }
        }
        Ok(requests)
    }

    /// Sends a request on the caller's session, which is reopened after the broker closes it.
    fn send(&mut self, cluster: &mut Cluster, request: &Request<'_>) -> Result<Value> {
        let Request { caller, case: (api, _, build), arguments } = request;
        let (key, body) = ((*caller, arguments.broker), build(arguments));
        let session = match self.sessions.remove(&key) {
            Some(session) => session,
            None => cluster.connect(arguments.broker, &self.callers[*caller].1)?,
        };
        let response = cluster.driver.ask(session, api, arguments.version, &body);
        let response = response.with_context(|| format!("{arguments:?} in {body}"))?;
        self.sessions.extend((!response.is_null()).then_some((key, session)));
        Ok(response)
    }

    fn compare(
        &mut self,
        acls: &[Acl],
        request: &Request<'_>,
        ours: &Value,
        kafkas: &Value,
    ) -> Result<()> {
        let Request { caller, case: (api, scope, build), arguments } = request;
        let (user, version) = (self.callers[*caller].0, arguments.version);
        ensure!(!kafkas.is_null(), "Kafka disconnected on {api} v{version} {}", build(arguments));
        self.comparisons += 1;
        self.seen.extend((user != ADMIN).then(|| (*api, is_denied(kafkas))));
        if let Err(error) = same_json("", &scope.reduce(ours), &scope.reduce(kafkas)) {
            let difference = format!("{api} v{version} as {user}: {error}");
            let acls = acls.iter().filter(|it| it.user == user || it.user == "*");
            let acls: Vec<_> = acls.map(Acl::creation).collect();
            let details = json!({"difference": difference, "request": build(arguments),
                "alluvium": ours, "kafka": kafkas, "acls": acls});
            writeln!(self.details, "{details}")?;
            self.differences.entry(api).or_insert((0, difference)).0 += 1;
        }
        Ok(())
    }

    /// Prints the counts. Fails on a difference, or if an API was only allowed or only denied.
    fn finish(&self, cluster: &Cluster, name: &str, cases: &[Case]) -> Result<()> {
        let apis: BTreeSet<_> = cases.iter().map(|it| it.0).collect();
        println!("            secured: {} comparisons of {} APIs", self.comparisons, apis.len());
        let path = cluster.dir.join(format!("differences-{name}.jsonl"));
        fs::write(&path, &self.details)?;
        let differences = self.differences.values();
        let lines: Vec<_> = differences.map(|(count, it)| format!("{count} like {it}")).collect();
        ensure!(lines.is_empty(), "responses differ; see {}\n{}", path.display(), lines.join("\n"));
        for api in apis {
            let [allowed, denied] = [false, true].map(|it| self.seen.contains(&(api, it)));
            ensure!(
                allowed && denied != requests::NEVER_DENIED.contains(&api),
                "the matrix does not cover {api}: allowed={allowed}, denied={denied}"
            );
        }
        Ok(())
    }
}

/// Returns the version range of each API that a broker advertises.
fn advertised(cluster: &mut Cluster, broker: i32) -> Result<BTreeMap<String, (i16, i16)>> {
    let names: Value = serde_json::from_str(&cluster.driver.run("api-names")?)?;
    let response = cluster.call(broker, "ApiVersions", 0, &json!({}))?;
    let apis = response["apiKeys"].as_array().context("ApiVersions lists no APIs")?;
    let entry = |api: &Value| {
        let range = (i16::deserialize(&api["minVersion"])?, i16::deserialize(&api["maxVersion"])?);
        Ok((String::deserialize(&names[api["apiKey"].to_string()])?, range))
    };
    apis.iter().map(entry).collect()
}
