//! Compares the validation and the description of every config key with a Java broker's.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde_json::{Value, json};
use xtask::workspace;
use xtask_rig::cluster::Cluster;
use xtask_rig::wait::eventually;

use super::Check;

pub(super) const CHANGES: &[Check] = &[
    ("no change of any key is accepted that the Java broker refuses", every_key),
    ("the Java broker applies a default that follows a refused one", later_default),
];

pub(super) const DESCRIPTIONS: &[Check] =
    &[("every kind of resource is described as by Kafka", descriptions)];

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// The keys whose values identify a node, or have another default in Alluvium.
const OWN_VALUES: [&str; 9] = [
    "advertised.listeners",
    "broker.id",
    "broker.rack",
    "group.max.size",
    "listeners",
    "log.dirs",
    "max.connections",
    "node.id",
    "queued.max.request.bytes",
];

/// Sets one key through a broker, and returns whether it was accepted.
fn set(
    cluster: &mut Cluster,
    broker: i32,
    (kind, name): (i8, &str),
    (key, value): (&str, &str),
    validate_only: bool,
) -> Result<bool> {
    let configs = json!([{"name": key, "configOperation": 0, "value": value}]);
    let resources = json!([{"resourceType": kind, "resourceName": name, "configs": configs}]);
    let request = json!({"resources": resources, "validateOnly": validate_only});
    let response = cluster.call(broker, "IncrementalAlterConfigs", 1, &request)?;
    Ok(response["responses"][0]["errorCode"].as_i64().context("no result")? == 0)
}

/// Returns valid and invalid values: the default, its multiples, and those around each bound.
fn candidates(default: &str, bounds: &str, is_dynamic: bool) -> BTreeSet<String> {
    let mut all = BTreeSet::from([default.to_owned(), "nonsense".to_owned()]);
    if is_dynamic {
        all.extend(["", "-1", "0", "1", "true", "4000000000"].map(String::from));
        all.extend(
            default.parse::<i128>().iter().flat_map(|it| [2 * it, 4 * it]).map(|it| it.to_string()),
        );
        for bound in bounds.split(['|', '.']) {
            let near = bound.parse::<i128>().into_iter().flat_map(|it| [it - 1, it + 1]);
            all.extend(near.map(|it| it.to_string()).chain([bound.to_owned()]));
        }
    }
    all
}

fn every_key(cluster: &mut Cluster) -> Result<()> {
    cluster.create("validated", &[&[1, 2]], "")?;
    let table = fs::read_to_string(workspace::root().join(crate::schemas::KEYS))?;
    let (mut wrong, mut accepted, mut total) = (Vec::new(), 0, 0);
    for row in table.lines().skip(1).map(|it| it.split('\t').collect::<Vec<_>>()) {
        let [support, resource, key, _, default, bounds, _, update, _] = row[..].try_into()?;
        let targets: &[_] = match resource {
            "broker" => &[(BROKER, "", ""), (BROKER, "1", "2")],
            "topic" => &[(TOPIC, "validated", "validated")],
            "group" => &[(GROUP, "g", "g")],
            _ => &[(CLIENT_METRICS, "m", "m")],
        };
        for value in candidates(default, bounds, update != "read-only") {
            for &(kind, theirs, ours) in targets {
                let is_accepted = set(cluster, 2, (kind, ours), (key, &value), true)?;
                let is_expected = support == "live" && value == default && value != "null";
                if (is_accepted || is_expected)
                    && set(cluster, 1, (kind, theirs), (key, &value), true)? != is_accepted
                {
                    wrong.push(format!(
                        "{resource} `{ours}`: {key}={value} accepted: {is_accepted}"
                    ));
                }
                (accepted, total) = (accepted + usize::from(is_accepted), total + 1);
            }
        }
    }
    println!("configs: {accepted} of {total} changes accepted");
    ensure!(wrong.is_empty() && accepted > 0, "Kafka decides otherwise: {wrong:#?}");
    Ok(())
}

fn later_default(cluster: &mut Cluster) -> Result<()> {
    const MONTH: &str = "2592000000";
    for (change, expected) in [
        (("num.replica.fetchers", "4"), false),
        (("num.replica.fetchers", "2"), true),
        (("log.retention.ms", MONTH), true),
    ] {
        ensure!(set(cluster, 2, (BROKER, ""), change, false)? == expected, "{change:?}");
    }
    cluster.create("retained", &[&[1, 2]], "")?;
    eventually("the new retention", || {
        let found = &describe(cluster, 1, TOPIC, "retained")?["retention.ms"];
        ensure!(found["value"] == MONTH, "the Java broker has {found}");
        Ok(())
    })?;
    cluster.driver.run("configure * log.retention.ms= num.replica.fetchers=").map(drop)
}

fn describe(
    cluster: &mut Cluster,
    broker: i32,
    kind: i8,
    name: &str,
) -> Result<BTreeMap<String, Value>> {
    let resources = json!([{"resourceType": kind, "resourceName": name, "configurationKeys": []}]);
    let request =
        json!({"resources": resources, "includeSynonyms": true, "includeDocumentation": false});
    let response = cluster.call(broker, "DescribeConfigs", 4, &request)?;
    let configs = response["results"][0]["configs"].as_array().filter(|it| !it.is_empty());
    let configs = configs.with_context(|| format!("broker {broker} answers {response}"))?;
    Ok(configs
        .iter()
        .map(|it| (it["name"].as_str().unwrap_or("").to_owned(), it.clone()))
        .collect())
}

fn descriptions(cluster: &mut Cluster) -> Result<()> {
    for (resource, change) in [
        ((BROKER, ""), ("log.roll.ms", "100000000")),
        ((GROUP, "g"), ("consumer.session.timeout.ms", "50000")),
        ((CLIENT_METRICS, "m"), ("interval.ms", "60000")),
    ] {
        ensure!(set(cluster, 2, resource, change, false)?, "{change:?} was refused");
    }
    // Both brokers have applied the changes once they know the topic.
    cluster.create("described", &[&[1, 2]], "retention.bytes=5000000")?;
    let mut differences = Vec::new();
    for (kind, theirs, ours) in [
        (TOPIC, "described", "described"),
        (GROUP, "g", "g"),
        (CLIENT_METRICS, "m", "m"),
        (BROKER, "", ""),
        (BROKER, "1", "2"),
    ] {
        let mut both = [describe(cluster, 1, kind, theirs)?, describe(cluster, 2, kind, ours)?];
        for (key, entry) in both.iter_mut().flatten() {
            // Kafka prints the default protocol map in the order of a hash map.
            if OWN_VALUES.contains(&&**key) || key == "listener.security.protocol.map" {
                *entry = json!([entry["configType"], entry["readOnly"]]);
            }
        }
        for key in both.iter().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let [kafka, alluvium] = both.each_ref().map(|it| it.get(key).unwrap_or(&Value::Null));
            differences
                .extend((kafka != alluvium).then(|| format!("Kafka {kafka}\n ours {alluvium}")));
        }
    }
    cluster.driver.run("configure * log.roll.ms=")?;
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}
