//! `groups` on an embedded store.

use alluvium_store::{Record, Store};
use serde_json::Value;

use crate::fixture::Host;

#[test]
fn groups_lists_the_consumers_of_a_live_store() {
    let host = Host::new();
    let store = Store::open(host.path("live")).unwrap();
    let jobs = store.log("jobs").unwrap();
    jobs.append(["a", "b", "c"].map(Record::unkeyed)).unwrap();
    store.atomic().ack(&jobs.consumer("worker").unwrap(), 0).commit().unwrap();
    let group: Value = serde_json::from_slice(&host.exits(0, "groups --json live").stdout).unwrap();
    let row = &group["offsets"][0];
    assert_eq!([&group["group"], &group["type"], &row["topic"]], ["worker", "store", "jobs"]);
    assert_eq!([&row["offset"], &row["log_end"], &row["lag"]], [1, 3, 2]);
}
