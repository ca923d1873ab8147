//! Replication throttles, and fetching from a follower in the consumer's rack.

use alluvium_metadata::{Message, Struct, schemas};
use testkit::eventually;

use super::fixture::{Fixture, ID, PEER_EPOCH, at, change, consume, replicate, size, write};
use super::follower::{positions, record, respond};
use crate::client::batch;

const PATIENT: &str = "replica.lag.time.max.ms=600000";

/// Sets a rate that one batch exceeds for minutes.
fn throttle(side: &str, replicas: &str) -> [Message; 2] {
    let key = |name| format!("{side}.replication.throttled.{name}");
    [
        Message::broker_config(Some(1), &key("rate"), Some("1")),
        Message::topic_config("t", &key("replicas"), Some(replicas)),
    ]
}

#[test]
fn a_leader_throttles_only_listed_replicas_that_are_out_of_sync() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let mut client = cluster.broker.client();
    write(&mut client, 0, batch(&["a"]));
    let await_state = |records: &[Message], epoch| {
        cluster.quorum.commit(records.to_vec());
        cluster.elect(1, epoch);
        [(); 3].map(|()| size(&cluster.follow(0)) > 0)[2]
    };
    assert!(await_state(&throttle("leader", "5:1, 0:1"), 1), "an in-sync follower");
    assert!(!await_state(&[change().with("Isr", vec![1])], 2));
    assert!(size(&client.fetch("t", 0)) > 0, "a consumer");
    assert!(await_state(&throttle("leader", "0:2,1:1"), 3), "other replicas are listed");
    assert!(!await_state(&throttle("leader", "*"), 4));
    let removal = Message::broker_config(Some(1), "leader.replication.throttled.rate", None);
    assert!(await_state(&[removal], 5));
}

#[test]
fn a_throttled_follower_gets_only_complete_batches() {
    let cluster = Fixture::start(1, &[1, 2], &[PATIENT]);
    let mut client = cluster.broker.client();
    (0..3).for_each(|_| write(&mut client, 0, batch(&["a"])));
    let one = batch(&["a"]).len();
    let request = replicate([at(0, 0).with_partition_max_bytes((one * 5 / 2).try_into().unwrap())]);
    assert_eq!(size(&client.fetch_one(18, &request)), one * 5 / 2);
    let [_, list] = throttle("leader", "*");
    cluster.quorum.commit([list, change().with("Isr", vec![1])]);
    cluster.elect(1, 1);
    assert_eq!(size(&client.fetch_one(18, &request)), one * 2);
}

#[test]
fn a_follower_delays_only_its_throttled_partitions_until_the_rate_is_lifted() {
    let cluster = Fixture::start(0, &[], &[]);
    let lagging = |index| Message::partition(ID, index, &[2, 1]).with("Isr", vec![2]);
    let partitions = [lagging(0), lagging(1), Message::partition(ID, 2, &[2, 1])];
    cluster.quorum.commit(throttle("follower", "0:1,2:1").into_iter().chain(partitions));
    // The in-sync replica has its own connection. A fetcher reconnects if it gains a partition.
    let (mut leaders, mut counts) = ([None, None], [0; 3]);
    while leaders.iter().any(Option::is_none) {
        let mut leader = cluster.accept();
        let asked = positions(&mut leader).1;
        let is_in_sync = asked.contains(&(2, 0));
        if is_in_sync || asked.contains(&(1, 0)) {
            leaders[usize::from(is_in_sync)] = Some((leader, asked));
        }
    }
    let mut serve = |counts: &mut [i64; 3]| {
        for (leader, asked) in leaders.iter_mut().flatten() {
            let served = asked.iter().map(|&(index, offset)| {
                counts[usize::try_from(index).unwrap()] = offset + 1;
                record(offset).with_partition_index(index).with_high_watermark(1000)
            });
            respond(leader, served.collect());
            *asked = positions(leader).1;
        }
    };
    while counts[1] < 20 || counts[2] < 20 {
        serve(&mut counts);
    }
    assert!(counts[0] <= 1, "{counts:?}");
    let key = "follower.replication.throttled.rate";
    cluster.quorum.commit([Message::broker_config(Some(1), key, Some("1000000000"))]);
    eventually(|| {
        serve(&mut counts);
        counts[0] > 5
    });
}

#[test]
fn a_consumer_is_directed_to_an_in_sync_follower_in_its_rack() {
    let selector =
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    for (setting, expected) in [(selector, 2), (PATIENT, -1)] {
        let cluster = Fixture::start(1, &[1, 2], &[PATIENT, "broker.rack=near", setting]);
        let endpoint = Struct::new().with("Name", "CLIENT").with("Host", "127.0.0.1");
        let peer = Message::new(&schemas::REGISTER_BROKER_RECORD).with("BrokerId", 2);
        let peer = peer.with("BrokerEpoch", PEER_EPOCH).with("Fenced", false).with("Rack", "far");
        cluster.quorum.commit([peer.with("EndPoints", vec![endpoint])]);
        cluster.elect(1, 1);
        let mut client = cluster.broker.client();
        write(&mut client, 0, batch(&["a", "b"]));
        let mut ask = |rack: &'static str| {
            let found = client.fetch_one(18, &consume([at(0, 0)]).with_rack_id(rack.into()));
            (found.preferred_read_replica.0, size(&found) > 0)
        };
        assert_eq!(ask("far").0, -1, "the follower's position is unknown");
        cluster.follow(2);
        assert_eq!(
            ["far", "near", "none", ""].map(&mut ask),
            [(expected, expected < 0), (-1, true), (-1, true), (-1, true)]
        );
        cluster.quorum.commit([change().with("Isr", vec![1])]);
        eventually(|| ask("far") == (-1, true));
    }
}
