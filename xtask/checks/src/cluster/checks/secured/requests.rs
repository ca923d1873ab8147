//! A request for every API. None changes a state that a later comparison depends on.
//!
//! A body has the fields of all versions. The driver drops those that the chosen version lacks.

use alluvium_record_format::{
    BatchBuilder, BatchSettings, Offset, ProducerEpoch, ProducerId, Sequence, SimpleRecord,
    Timestamp,
};
use anyhow::Result;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use xtask_rig::cluster::{Acl, Cluster, Operation, Resource};

use super::SPREAD;
use super::outcome::Scope;

/// A topic that may not exist.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) id: Value,
}

impl Topic {
    /// Creates a topic in which broker N leads partition N - 1.
    pub(super) fn create(cluster: &mut Cluster, name: &'static str) -> Result<Self> {
        cluster.create(name, SPREAD, "retention.ms=-1")?;
        Self::find(cluster, name)
    }

    /// Looks up the ID of an existing topic.
    pub(super) fn find(cluster: &mut Cluster, name: &'static str) -> Result<Self> {
        let mut found = cluster.call(1, "Metadata", 12, &json!({"topics": [{"name": name}]}))?;
        Ok(Self { name, id: found["topics"][0]["topicId"].take() })
    }

    /// Returns a topic that does not exist.
    pub(super) fn unknown() -> Self {
        Self { name: "orders-unknown", id: "VW5rbm93blRvcGljSWQwMA".into() }
    }
}

/// The randomly chosen arguments of a request, for one broker.
#[derive(Clone, Debug)]
pub(super) struct Arguments<'a> {
    pub(super) version: i16,
    pub(super) broker: i32,
    pub(super) topics: Vec<&'a Topic>,
    /// The partition's distance from the one that the broker leads.
    pub(super) shift: i32,
    pub(super) groups: [&'static str; 2],
    pub(super) transaction: &'static str,
    /// Selects among a request's variants.
    pub(super) choice: usize,
}

impl Arguments<'_> {
    const fn partition(&self) -> i32 {
        (self.broker - 1 + self.shift) % 3
    }

    fn pick<T: Copy>(&self, variants: &[T]) -> T {
        variants[self.choice % variants.len()]
    }

    fn each(&self, fields: &Value) -> Value {
        each(&self.topics, fields)
    }

    /// Returns the topics, each with one entry in `partitions`.
    fn partitions(&self, partition: &Value) -> Value {
        self.each(&json!({"partitions": [partition]}))
    }

    /// Returns the fields of a request from an unknown group member or producer, plus `more`.
    fn stranger(&self, more: &Value) -> Value {
        let fields = json!({"groupId": self.groups[0], "memberId": "stranger", "generationId": 1,
            "transactionalId": self.transaction, "producerId": PRODUCER});
        merged(fields, more)
    }
}

/// An API, the compared part of its response, and the function that builds a request.
pub(super) type Case = (&'static str, Scope, fn(&Arguments<'_>) -> Value);

/// The APIs that never return an authorization error. Some hide resources instead.
pub(super) const NEVER_DENIED: [&str; 6] = [
    "ApiVersions",
    "DescribeCluster",
    "ListGroups",
    "ListTransactions",
    "SaslAuthenticate",
    "SaslHandshake",
];

/// A producer ID that no coordinator has assigned.
const PRODUCER: i64 = 1 << 40;

/// A broker ID that is not registered.
const ABSENT: i32 = 99;

const TIMEOUT_MS: i32 = 20_000;

/// Each broker names a random broker as the controller.
const METADATA: Scope = Scope::Except(&["controllerId"]);

/// The requests that a partition leader serves.
pub(super) const PARTITION_CASES: &[Case] = &[
    ("Produce", Scope::Partitions, |it| produce_body(&it.topics, it.partition(), None)),
    ("Produce", Scope::Denials, |it| {
        produce_body(&it.topics, it.partition(), Some(it.transaction))
    }),
    ("Fetch", Scope::Partitions, |it| fetch_body(&it.topics, it.partition(), -1)),
    ("Fetch", Scope::Partitions, |it| {
        fetch_body(&it.topics, it.partition(), it.pick(&[ABSENT, ABSENT, -2]))
    }),
    ("ListOffsets", Scope::Partitions, |it| {
        let wanted =
            json!({"partitionIndex": it.partition(), "currentLeaderEpoch": -1, "timestamp": -2});
        let replica = it.pick(&[-1, -1, -2, ABSENT]);
        json!({"replicaId": replica, "topics": it.partitions(&wanted), "timeoutMs": TIMEOUT_MS})
    }),
    ("OffsetForLeaderEpoch", Scope::Partitions, |it| {
        let wanted = json!({"partition": it.partition(), "currentLeaderEpoch": -1});
        json!({"replicaId": it.pick(&[-1, ABSENT]), "topics": it.partitions(&wanted)})
    }),
    ("DeleteRecords", Scope::Partitions, |it| {
        let topics = it.partitions(&json!({"partitionIndex": it.partition(), "offset": 0}));
        json!({"topics": topics, "timeoutMs": TIMEOUT_MS})
    }),
    (
        "DescribeProducers",
        Scope::Partitions,
        |it| json!({"topics": it.each(&json!({"partitionIndexes": [it.partition()]}))}),
    ),
    ("WriteTxnMarkers", Scope::Partitions, |it| {
        let topics = it.each(&json!({"partitionIndexes": [it.partition()]}));
        json!({"markers": [{"producerId": PRODUCER + 1, "topics": topics}]})
    }),
];

/// The requests that any broker answers from its metadata.
pub(super) const METADATA_CASES: &[Case] = &[
    ("Metadata", METADATA, |it| metadata(if it.version == 0 { json!([]) } else { Value::Null })),
    ("Metadata", METADATA, |it| {
        let by_id = it.version >= 12 && it.pick(&[true, true, false]);
        let entry = |topic: &&Topic| {
            if by_id { json!({"topicId": topic.id}) } else { json!({"name": topic.name}) }
        };
        // Before version 4, a request for an unknown topic creates it.
        let is_safe = |topic: &&&Topic| it.version >= 4 || topic.name != Topic::unknown().name;
        metadata(it.topics.iter().filter(is_safe).map(entry).collect())
    }),
    // Kafka authorizes an automatic creation before it validates the name.
    (
        "Metadata",
        METADATA,
        |_| json!({"topics": [{"name": "orders-invalid!"}], "allowAutoTopicCreation": true}),
    ),
    (
        "DescribeTopicPartitions",
        Scope::ALL,
        |it| json!({"topics": it.each(&json!({})), "responsePartitionLimit": 100, "cursor": null}),
    ),
    (
        "DescribeTopicPartitions",
        Scope::ALL,
        |it| json!({"responsePartitionLimit": it.pick(&[2, 3, 7, 100]), "cursor": null}),
    ),
    (
        "DescribeCluster",
        METADATA,
        |_| json!({"includeClusterAuthorizedOperations": true, "endpointType": 1}),
    ),
    ("DescribeConfigs", Scope::ALL, |it| {
        let fields = json!({"resourceType": 2, "configurationKeys": ["retention.ms"]});
        json!({"resources": it.each(&fields)})
    }),
    ("DescribeConfigs", Scope::Denials, |it| {
        let broker = it.broker.to_string();
        let (kind, name) =
            it.pick(&[(4, &*broker), (4, ""), (8, &broker), (16, "metrics"), (32, it.groups[0])]);
        json!({"resources": [{"resourceType": kind, "resourceName": name}]})
    }),
    ("DescribeClientQuotas", Scope::ALL, |it| {
        let kind = it.pick(&["user", "client-id"]);
        json!({"components": [{"entityType": kind, "matchType": 2, "match": null}], "strict": false})
    }),
    ("ListConfigResources", Scope::ALL, |_| json!({"resourceTypes": [2]})),
    (
        "DescribeLogDirs",
        Scope::Except(LOG_DIR_STATE),
        |it| json!({"topics": it.partitions(&json!(0))}),
    ),
    ("DescribeAcls", Scope::ALL, |it| Acl::filter(it.pick(&["producer", "consumer", "*"]))),
    (
        "DescribeUserScramCredentials",
        Scope::ALL,
        |it| json!({"users": [{"name": it.pick(&["consumer", "unknown"])}]}),
    ),
    ("FindCoordinator", Scope::ALL, |it| {
        let (kind, key) = it.pick(&[(0, it.groups[0]), (1, it.transaction)]);
        json!({"keyType": kind, "key": key, "coordinatorKeys": [key, it.groups[1]]})
    }),
    (
        "ApiVersions",
        Scope::Denials,
        |_| json!({"clientSoftwareName": "driver", "clientSoftwareVersion": "1", "nodeId": -1}),
    ),
    ("SaslHandshake", Scope::ALL, |_| json!({"mechanism": "PLAIN"})),
    ("SaslAuthenticate", Scope::ALL, |_| json!({})),
];

const LOG_DIR_STATE: &[&str] = &["logDir", "topics", "totalBytes", "usableBytes"];

/// The requests that an Alluvium group coordinator serves.
pub(super) const GROUP_CASES: &[Case] = &[
    ("OffsetCommit", Scope::Denials, |it| commit_body(it.groups[0], &it.topics)),
    ("OffsetFetch", Scope::GroupDenial, |it| {
        offset_fetch(it, &it.each(&json!({"partitionIndexes": [0]})))
    }),
    ("OffsetFetch", Scope::GroupDenial, |it| {
        offset_fetch(it, &if it.version >= 2 { Value::Null } else { json!([]) })
    }),
    ("OffsetDelete", Scope::GroupDenial, |it| {
        it.stranger(&json!({"topics": it.partitions(&json!({"partitionIndex": 1}))}))
    }),
    ("JoinGroup", Scope::Denials, |it| {
        it.stranger(&json!({"sessionTimeoutMs": 10_000, "rebalanceTimeoutMs": 10_000,
            "protocolType": "consumer", "protocols": [{"name": "range"}]}))
    }),
    ("SyncGroup", Scope::Denials, |it| {
        it.stranger(&json!({"protocolType": "consumer", "protocolName": "range"}))
    }),
    ("Heartbeat", Scope::Denials, |it| it.stranger(&json!({}))),
    ("LeaveGroup", Scope::Denials, |it| {
        it.stranger(&json!({"members": [{"memberId": "stranger"}]}))
    }),
    (
        "DescribeGroups",
        Scope::Denials,
        |it| json!({"groups": it.groups, "includeAuthorizedOperations": true}),
    ),
    ("ListGroups", Scope::Denials, |_| json!({})),
    ("DeleteGroups", Scope::Denials, |_| json!({"groupsNames": ["orders-unknown", "unknown"]})),
];

/// The requests that only a Java coordinator serves.
pub(super) const JAVA_COORDINATOR_CASES: &[Case] = &[
    ("ShareGroupHeartbeat", Scope::Denials, |it| {
        it.stranger(&json!({"memberId": "c3RyYW5nZXJzdHJhbmdlcg", "memberEpoch": 1}))
    }),
    ("ShareFetch", Scope::Denials, |it| {
        it.stranger(&json!({"memberId": "c3RyYW5nZXJzdHJhbmdlcg", "shareSessionEpoch": 1}))
    }),
    ("ConsumerGroupHeartbeat", Scope::Denials, |it| {
        let names: Vec<_> = it.topics.iter().map(|it| it.name).collect();
        it.stranger(&json!({"memberEpoch": 1, "subscribedTopicNames": names}))
    }),
    ("InitProducerId", Scope::Denials, |_| json!({"producerId": -1, "producerEpoch": -1})),
    // The coordinator refuses the timeout of 0.
    ("InitProducerId", Scope::Denials, |it| {
        it.stranger(&json!({"producerId": -1, "producerEpoch": -1}))
    }),
    ("AddPartitionsToTxn", Scope::Denials, |it| {
        let topics = it.partitions(&json!(0));
        json!({"v3AndBelowTransactionalId": it.transaction, "v3AndBelowProducerId": PRODUCER,
            "v3AndBelowTopics": topics, "transactions": [it.stranger(&json!({"topics": topics}))]})
    }),
    ("AddOffsetsToTxn", Scope::Denials, |it| it.stranger(&json!({}))),
    ("EndTxn", Scope::Denials, |it| it.stranger(&json!({}))),
    ("TxnOffsetCommit", Scope::Denials, |it| it.stranger(&commit_body(it.groups[0], &it.topics))),
    ("ListTransactions", Scope::Denials, |_| json!({"durationFilter": -1})),
    // The share coordinator's key is invalid, so that its topic is not needed.
    ("FindCoordinator", Scope::Denials, |it| {
        let kind = if it.version >= 6 { 2 } else { 0 };
        json!({"keyType": kind, "key": it.groups[0], "coordinatorKeys": [it.groups[0]]})
    }),
];

/// The requests that the controller authorizes with the forwarded principal and address.
pub(super) const FORWARDED_CASES: &[Case] = &[
    ("CreateTopics", Scope::Except(&["topicId"]), |it| {
        validated("topics", it.each(&json!({"numPartitions": 1, "replicationFactor": 1})))
    }),
    ("CreatePartitions", Scope::ALL, |it| validated("topics", it.each(&json!({"count": 4})))),
    ("DeleteTopics", Scope::ALL, |it| {
        let Topic { name, id } = Topic::unknown();
        let topic =
            if it.pick(&[true, false]) { json!({"name": name}) } else { json!({"topicId": id}) };
        json!({"topicNames": [name], "topics": [topic], "timeoutMs": TIMEOUT_MS})
    }),
    ("AlterConfigs", Scope::ALL, alter_configs),
    ("IncrementalAlterConfigs", Scope::ALL, alter_configs),
    ("CreateAcls", Scope::ALL, |_| {
        let acl = Acl::allow("unused", Operation::Read, Resource::Topic, "unused");
        json!({"creations": [acl.creation()]})
    }),
    ("DeleteAcls", Scope::ALL, |_| json!({"filters": [Acl::filter("unknown")]})),
    (
        "AlterUserScramCredentials",
        Scope::ALL,
        |_| json!({"deletions": [{"name": "unknown", "mechanism": 1}]}),
    ),
    ("AlterClientQuotas", Scope::ALL, |_| {
        validated("entries", json!([{"entity": [{"entityType": "user", "entityName": "unused"}]}]))
    }),
    ("AlterPartitionReassignments", Scope::ALL, |it| {
        validated("topics", it.partitions(&json!({"partitionIndex": 0, "replicas": null})))
    }),
    ("ListPartitionReassignments", Scope::ALL, |_| validated("topics", Value::Null)),
    ("ElectLeaders", Scope::ALL, |it| validated("topicPartitions", it.partitions(&json!(0)))),
    ("UpdateFeatures", Scope::ALL, |_| {
        let update = json!({"feature": "unknown", "maxVersionLevel": 1, "upgradeType": 1});
        validated("featureUpdates", json!([update]))
    }),
    (
        "DescribeQuorum",
        Scope::Denials,
        |_| json!({"topics": [{"topicName": "__cluster_metadata", "partitions": [{}]}]}),
    ),
    ("UnregisterBroker", Scope::ALL, |_| json!({"brokerId": ABSENT})),
    ("AddRaftVoter", Scope::ALL, |_| validated("clusterId", "another".into())),
    ("RemoveRaftVoter", Scope::ALL, |_| validated("clusterId", "another".into())),
];

/// Returns a Produce request with one record per topic, optionally in a transaction.
pub(super) fn produce_body(topics: &[&Topic], partition: i32, transaction: Option<&str>) -> Value {
    let mut settings = BatchSettings::new(Offset::new(0));
    if transaction.is_some() {
        let (id, epoch) = (ProducerId::new(PRODUCER), ProducerEpoch::new(0));
        settings = settings.producer(id, epoch, Some(Sequence::new(0))).transactional(true);
    }
    let mut builder = BatchBuilder::new(settings);
    let record = SimpleRecord::new().value(b"value").timestamp(Timestamp::new(1));
    builder.append(&record).expect("the record is valid");
    let records = BASE64_STANDARD.encode(builder.finish().expect("the batch is valid"));
    let topics =
        each(topics, &json!({"partitionData": [{"index": partition, "records": records}]}));
    json!({"transactionalId": transaction, "acks": -1, "timeoutMs": TIMEOUT_MS,
        "topicData": topics})
}

/// Returns a Fetch request for offset 0, without a session.
pub(super) fn fetch_body(topics: &[&Topic], partition: i32, replica: i32) -> Value {
    let wanted = json!({"partition": partition, "currentLeaderEpoch": -1, "lastFetchedEpoch": -1,
        "logStartOffset": -1, "partitionMaxBytes": 1_000});
    json!({"replicaId": replica, "replicaState": {"replicaId": replica, "replicaEpoch": -1},
        "maxBytes": 10_000, "sessionEpoch": -1,
        "topics": each(topics, &json!({"partitions": [wanted]}))})
}

/// Returns a commit for partition 0 from outside the group. Repeating it changes nothing.
pub(super) fn commit_body(group: &str, topics: &[&Topic]) -> Value {
    let offset = json!({"committedOffset": 1, "committedLeaderEpoch": -1, "committedMetadata": ""});
    json!({"groupId": group, "generationIdOrMemberEpoch": -1, "retentionTimeMs": -1,
        "topics": each(topics, &json!({"partitions": [offset]}))})
}

fn offset_fetch(arguments: &Arguments<'_>, topics: &Value) -> Value {
    let groups =
        arguments.groups.map(|it| json!({"groupId": it, "memberEpoch": -1, "topics": topics}));
    json!({"groupId": arguments.groups[0], "topics": topics, "groups": groups})
}

fn metadata(topics: Value) -> Value {
    let mut body = json!({"includeClusterAuthorizedOperations": true,
        "includeTopicAuthorizedOperations": true});
    body["topics"] = topics;
    body
}

fn alter_configs(arguments: &Arguments<'_>) -> Value {
    let resource = |kind: i8, name: &str, key: &str| {
        let configs = json!([{"name": key, "value": "50000"}]);
        json!({"resourceType": kind, "resourceName": name, "configs": configs})
    };
    let resources = [
        resource(2, arguments.topics[0].name, "retention.ms"),
        resource(4, "", "log.retention.ms"),
        resource(32, arguments.groups[0], "consumer.session.timeout.ms"),
    ];
    validated("resources", json!(resources))
}

/// Returns an admin request with one field. It only validates, if the API supports that.
fn validated(key: &str, value: Value) -> Value {
    let mut body = json!({"validateOnly": true, "timeoutMs": TIMEOUT_MS});
    body[key] = value;
    body
}

/// Returns one entry per topic, with `fields` and every key by which an API identifies a topic.
fn each(topics: &[&Topic], fields: &Value) -> Value {
    let entry = |Topic { name, id }: &Topic| {
        merged(json!({"name": name, "topic": name, "resourceName": name, "topicId": id}), fields)
    };
    topics.iter().map(|it| entry(it)).collect()
}

fn merged(mut object: Value, more: &Value) -> Value {
    for (key, value) in more.as_object().into_iter().flatten() {
        object[key] = value.clone();
    }
    object
}
