//! A seeded sequence of admin operations and failures, with an image comparison after each.

use std::collections::BTreeSet;
use std::mem;

use alluvium_metadata::{MetadataImage, PartitionImage, TopicImage};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use serde_json::{Value, json};
use xtask_rig::cluster::{CONTROLLER, Cluster, Kind};
use xtask_rig::rng::Odds;
use xtask_rig::wait::eventually;

use crate::cluster::{controller, image};

/// The brokers that hold the replicas. The cluster's other brokers stay up.
const BROKERS: [i32; 4] = [11, 12, 13, 14];
/// The number of topics that the steps act on at a time.
const TOPICS: usize = 2;
const PREFIX: &str = "sequence-";
/// The number of shuffled rounds that follow the ordered one.
const SHUFFLED_ROUNDS: usize = 1;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

const INVALID_REPLICA_ASSIGNMENT: i64 = 39;
const PREFERRED_LEADER_NOT_AVAILABLE: i64 = 80;
const ELIGIBLE_LEADERS_NOT_AVAILABLE: i64 = 83;
const ELECTION_NOT_NEEDED: i64 = 84;
const NO_REASSIGNMENT_IN_PROGRESS: i64 = 85;
const BROKER_ID_NOT_REGISTERED: i64 = 102;

/// An operation. Its field is the index of a topic, or of one of the [`BROKERS`].
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Creates the topic, and first deletes it if it exists.
    Create(usize),
    Delete(usize),
    Grow(usize),
    Reassign(usize),
    Cancel(usize),
    ElectPreferred(usize),
    ElectUnclean(usize),
    /// Changes `min.insync.replicas` of the topic, or of the cluster.
    MinIsr(Option<usize>),
    /// Sets or deletes another config of the topic, or of the cluster.
    Configure(Option<usize>),
    Start(usize),
    Stop(usize),
    Kill(usize),
    /// Kills the broker and removes its registration.
    Unregister(usize),
}

/// In this order, the steps reach each of the [`STATES`].
#[rustfmt::skip]
const ROUND: [Step; 28] = {
    use Step::{
        Cancel, Configure, Create, Delete, ElectPreferred, ElectUnclean, Grow, Kill, MinIsr,
        Reassign, Start, Stop, Unregister,
    };
    [
        Create(0), Create(1), Grow(0), Configure(Some(0)), Configure(None),
        Stop(0), Stop(1), Reassign(1), Stop(2), MinIsr(Some(0)), Cancel(1), Kill(3),
        Start(0), ElectUnclean(1), MinIsr(None), ElectUnclean(0), Start(1), Unregister(2),
        Start(3), Start(2), ElectPreferred(0), Reassign(0), Create(1), MinIsr(Some(1)),
        ElectPreferred(1), Delete(0), Start(0), Start(1),
    ]
};

/// A partition state that the sequence must reach, and its test.
type State = (&'static str, fn(&PartitionImage) -> bool);

const STATES: [State; 5] = [
    ("an ELR", |it| !it.elr.is_empty()),
    ("a last known ELR", |it| !it.last_known_elr.is_empty()),
    ("adding replicas", |it| !it.adding_replicas.is_empty()),
    ("removing replicas", |it| !it.removing_replicas.is_empty()),
    ("no leader", |it| it.leader.is_none()),
];

struct Sequence<'a> {
    cluster: &'a mut Cluster,
    rng: Rng,
    topics: [String; TOPICS],
    /// Whether the controller has cleared an ELR of each topic.
    was_cleared: [bool; TOPICS],
    /// The image after the previous step.
    image: MetadataImage,
    /// The [`STATES`] that no compared image has had.
    unseen: BTreeSet<usize>,
}

/// Runs the steps, and checks that every ISR is complete once all brokers have returned.
pub(super) fn run(cluster: &mut Cluster, seed: u64) -> Result<()> {
    BROKERS.iter().try_for_each(|id| cluster.add(*id, Kind::Alluvium).map(drop))?;
    cluster.start(&BROKERS)?;
    let (image, mut rng) = (image::compare(cluster)?, Rng::with_seed(seed));
    let mut steps = ROUND.repeat(1 + SHUFFLED_ROUNDS);
    rng.shuffle(&mut steps[ROUND.len()..]);
    steps.extend((0..BROKERS.len()).map(Step::Start));
    let (topics, unseen) = ([0, 1].map(|it| format!("{PREFIX}{it}")), (0..STATES.len()).collect());
    let mut sequence =
        Sequence { cluster, rng, topics, was_cleared: [false; TOPICS], image, unseen };
    for (number, step) in (1..).zip(steps) {
        let result = sequence.apply(step).and_then(|()| sequence.compare());
        result.with_context(|| format!("step {number}, {step:?}"))?;
    }
    let unseen: Vec<_> = sequence.unseen.iter().map(|it| STATES[*it].0).collect();
    ensure!(unseen.is_empty(), "no partition had {}", unseen.join(", "));
    sequence.finish()
}

impl Sequence<'_> {
    fn apply(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Create(topic) => self.delete(topic).and_then(|()| self.create(topic)),
            Step::Delete(topic) => self.delete(topic),
            Step::Grow(topic) => self.grow(topic),
            Step::Reassign(topic) => self.reassign(topic, false),
            Step::Cancel(topic) => self.reassign(topic, true),
            Step::ElectPreferred(topic) => self.elect(&self.topics[topic].clone(), PREFERRED),
            Step::ElectUnclean(topic) => self.elect(&self.topics[topic].clone(), UNCLEAN),
            // The controller rejects the config of a deleted topic.
            Step::MinIsr(Some(topic)) | Step::Configure(Some(topic))
                if self.topic(topic).is_none() =>
            {
                self.create(topic)
            }
            Step::MinIsr(topic) => self.set_min_isr(topic),
            Step::Configure(topic) => {
                let key = if topic.is_some() { "segment.ms" } else { "log.roll.ms" };
                let value = (!self.rng.one_in(3)).then(|| 60_000 + self.rng.usize(..1_000));
                let topic = topic.map(|it| &*self.topics[it]);
                controller::configure(self.cluster, CONTROLLER, topic, key, value)
            }
            Step::Start(broker) if !self.is_up(broker) => self.cluster.start(&[BROKERS[broker]]),
            Step::Stop(broker) if self.is_up(broker) => self.cluster.node(BROKERS[broker]).stop(),
            Step::Start(_) | Step::Stop(_) => Ok(()),
            Step::Kill(broker) => self.kill(BROKERS[broker]),
            Step::Unregister(broker) => self.unregister(BROKERS[broker]),
        }
    }

    fn compare(&mut self) -> Result<()> {
        self.image = image::compare(self.cluster)?;
        for (_, partition) in self.topics.iter().flat_map(|it| partitions(&self.image, it)) {
            self.unseen.retain(|it| !STATES[*it].1(partition));
        }
        Ok(())
    }

    /// Waits for complete ISRs, and removes the sequence's brokers and cluster-wide configs.
    fn finish(&mut self) -> Result<()> {
        let image = self.image.clone();
        for topic in image.topics().map(TopicImage::name).filter(|it| it.starts_with(PREFIX)) {
            self.elect(topic, UNCLEAN)?;
            self.cluster.await_in_sync(topic)?;
        }
        controller::set_min_isr(self.cluster, CONTROLLER, None, 1)?;
        controller::configure(self.cluster, CONTROLLER, None, "log.roll.ms", None)?;
        for id in BROKERS {
            self.cluster.node(id).stop()?;
            self.unregister(id)?;
        }
        Ok(())
    }

    /// Places each partition on three brokers. Every broker is left out of one partition.
    fn create(&mut self, topic: usize) -> Result<()> {
        let assignments = (0..BROKERS.len()).map(|index| {
            let replicas = [0, 1, 2].map(|it| BROKERS[(index + it) % BROKERS.len()]);
            json!({"partitionIndex": index, "brokerIds": replicas})
        });
        let request = json!({"topics": [{
            "name": self.topics[topic], "numPartitions": -1, "replicationFactor": -1,
            "assignments": assignments.collect::<Vec<_>>(),
            "configs": [{"name": "min.insync.replicas", "value": "2"}],
        }]});
        self.call(("CreateTopics", 7), request, &self.assignment_errors())
    }

    /// Deletes a topic, or leaves it behind under its name if an ELR was cleared.
    ///
    /// Kafka 4.4's `removeTopicElrs` does not update `BrokersToElrs`. If such a topic is deleted,
    /// the controller resigns whenever it unregisters a former ELR member.
    fn delete(&mut self, topic: usize) -> Result<()> {
        if mem::take(&mut self.was_cleared[topic]) {
            self.topics[topic].push('x');
        }
        if self.topic(topic).is_none() {
            return Ok(());
        }
        self.call(("DeleteTopics", 5), json!({"topicNames": [self.topics[topic]]}), &[])
    }

    fn grow(&mut self, topic: usize) -> Result<()> {
        let Some((_, first)) = partitions(&self.image, &self.topics[topic]).next() else {
            return self.create(topic);
        };
        // The replicas that a reassignment is adding count for the replication factor.
        let mut brokers = BROKERS;
        self.rng.shuffle(&mut brokers);
        let assignments = [json!({"brokerIds": brokers[..first.replicas.len()]})];
        let count = partitions(&self.image, &self.topics[topic]).count() + 1;
        let growth =
            json!({"name": self.topics[topic], "count": count, "assignments": assignments});
        let request = json!({"topics": [growth]});
        // A reassignment can complete after the image was read.
        self.call(("CreatePartitions", 3), request, &[INVALID_REPLICA_ASSIGNMENT])
    }

    /// Replaces one replica of each partition, or cancels the reassignments.
    fn reassign(&mut self, topic: usize, cancels: bool) -> Result<()> {
        let mut moves = Vec::new();
        for (index, partition) in partitions(&self.image, &self.topics[topic]) {
            let mut replicas = BROKERS.to_vec();
            let removed = partition.replicas[self.rng.usize(..partition.replicas.len())];
            replicas.retain(|it| *it != removed);
            self.rng.shuffle(&mut replicas);
            let replicas = (!cancels).then_some(replicas);
            moves.push(json!({"partitionIndex": index, "replicas": replicas}));
        }
        let request = json!({"topics": [{"name": self.topics[topic], "partitions": moves}]});
        // A cancellation is invalid if it would remove the last in-sync replica.
        let allowed = if cancels {
            vec![NO_REASSIGNMENT_IN_PROGRESS, INVALID_REPLICA_ASSIGNMENT]
        } else {
            self.assignment_errors()
        };
        self.call(("AlterPartitionReassignments", 0), request, &allowed)
    }

    fn elect(&mut self, topic: &str, election_type: i8) -> Result<()> {
        let indexes: Vec<_> = partitions(&self.image, topic).map(|it| it.0).collect();
        let topics = [json!({"topic": topic, "partitions": indexes})];
        let request = json!({"electionType": election_type, "topicPartitions": topics});
        let allowed =
            [PREFERRED_LEADER_NOT_AVAILABLE, ELIGIBLE_LEADERS_NOT_AVAILABLE, ELECTION_NOT_NEEDED];
        self.call(("ElectLeaders", 2), request, &allowed)
    }

    fn set_min_isr(&mut self, topic: Option<usize>) -> Result<()> {
        for index in (0..TOPICS).filter(|it| topic.is_none_or(|topic| topic == *it)) {
            let mut partitions = partitions(&self.image, &self.topics[index]);
            self.was_cleared[index] |= partitions.any(|it| !it.1.elr.is_empty());
        }
        let (topic, count) = (topic.map(|it| &*self.topics[it]), 1 + self.rng.usize(..3));
        controller::set_min_isr(self.cluster, CONTROLLER, topic, count)
    }

    /// Kills a broker, and waits until the controller has fenced it.
    fn kill(&mut self, id: i32) -> Result<()> {
        self.cluster.node(id).kill()?;
        eventually("the end of the session", || {
            let image = image::read(self.cluster)?;
            ensure!(image.broker(id).is_none_or(|it| it.fenced), "broker {id} is not fenced");
            Ok(())
        })
    }

    fn unregister(&mut self, id: i32) -> Result<()> {
        self.cluster.node(id).kill()?;
        let allowed = self.image.broker(id).is_none().then_some(BROKER_ID_NOT_REGISTERED);
        self.call(("UnregisterBroker", 0), json!({"brokerId": id}), allowed.as_slice())
    }

    /// Sends a request to the controller, and fails on an error code that is not `allowed`.
    fn call(&mut self, api: (&str, i16), request: Value, allowed: &[i64]) -> Result<()> {
        let codes = controller::call(self.cluster, CONTROLLER, api, request)?;
        let is_valid = codes.iter().all(|it| *it == 0 || allowed.contains(it));
        ensure!(is_valid, "{} returned the error codes {codes:?}", api.0);
        Ok(())
    }

    /// Returns the errors that are allowed for an assignment. Its brokers must be registered, and
    /// one of them must be running.
    fn assignment_errors(&self) -> Vec<i64> {
        let is_valid = BROKERS.iter().all(|id| self.image.broker(*id).is_some())
            && (0..BROKERS.len()).filter(|it| self.is_up(*it)).count() > 1;
        if is_valid { Vec::new() } else { vec![INVALID_REPLICA_ASSIGNMENT] }
    }

    fn topic(&self, topic: usize) -> Option<&TopicImage> {
        self.image.topic(&self.topics[topic])
    }

    fn is_up(&self, broker: usize) -> bool {
        self.cluster.nodes[&BROKERS[broker]].is_up()
    }
}

fn partitions<'a>(
    image: &'a MetadataImage,
    topic: &str,
) -> impl Iterator<Item = (i32, &'a PartitionImage)> + use<'a> {
    image.topic(topic).into_iter().flat_map(TopicImage::partitions)
}
