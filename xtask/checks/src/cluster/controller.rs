//! Admin requests that go straight to a controller, so that they work while brokers are down.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use xtask_rig::cluster::Cluster;

/// Sends a request to a controller. Returns the error codes in the response, including the zeros.
pub(super) fn call(
    cluster: &mut Cluster,
    controller: i32,
    (api, version): (&str, i16),
    mut request: Value,
) -> Result<Vec<i64>> {
    request["timeoutMs"] = 30_000.into();
    request["validateOnly"] = false.into();
    let mut codes = Vec::new();
    collect_codes(&cluster.call(controller, api, version, &request)?, &mut codes);
    Ok(codes)
}

/// Sets `min.insync.replicas` for a topic, or the cluster's default for `None`.
///
/// The controller clears the eligible leader replicas of the topics in that scope.
pub(super) fn set_min_isr(
    cluster: &mut Cluster,
    controller: i32,
    topic: Option<&str>,
    count: usize,
) -> Result<()> {
    configure(cluster, controller, topic, "min.insync.replicas", Some(count))
}

/// Sets or deletes a config of a topic, or a cluster-wide one for `None`.
pub(super) fn configure(
    cluster: &mut Cluster,
    controller: i32,
    topic: Option<&str>,
    key: &str,
    value: Option<usize>,
) -> Result<()> {
    let (operation, value) = (u8::from(value.is_none()), value.map(|it| it.to_string()));
    let request = json!({"resources": [{
        "resourceType": if topic.is_some() { 2 } else { 4 },
        "resourceName": topic.unwrap_or_default(),
        "configs": [{"name": key, "configOperation": operation, "value": value}],
    }]});
    let codes = call(cluster, controller, ("IncrementalAlterConfigs", 1), request)?;
    ensure!(codes == [0], "the change of {key} returned the error codes {codes:?}");
    Ok(())
}

fn collect_codes(value: &Value, codes: &mut Vec<i64>) {
    codes.extend(value["errorCode"].as_i64());
    let fields = value.as_object().into_iter().flat_map(|it| it.values());
    for child in fields.chain(value.as_array().into_iter().flatten()) {
        collect_codes(child, codes);
    }
}
