//! Field layouts of the requests that `kafka-protocol` decodes, following Kafka's schemas.

mod groups;

use kafka_protocol::messages::ApiKey;

use super::shape::{Field, Kind, Shape};

/// Returns a request's schema, or `None` if `kafka-protocol` does not decode the request.
pub(super) const fn of(key: ApiKey) -> Option<&'static Shape> {
    Some(match key {
        ApiKey::ListOffsets => &LIST_OFFSETS,
        ApiKey::Metadata => &METADATA,
        ApiKey::FindCoordinator => &FIND_COORDINATOR,
        ApiKey::CreateTopics => &CREATE_TOPICS,
        ApiKey::DeleteTopics => &DELETE_TOPICS,
        ApiKey::DeleteRecords => &DELETE_RECORDS,
        ApiKey::InitProducerId => &INIT_PRODUCER_ID,
        ApiKey::OffsetForLeaderEpoch => &OFFSET_FOR_LEADER_EPOCH,
        ApiKey::DescribeConfigs => &DESCRIBE_CONFIGS,
        ApiKey::AlterConfigs => &ALTER_CONFIGS,
        ApiKey::DescribeLogDirs => &DESCRIBE_LOG_DIRS,
        ApiKey::CreatePartitions => &CREATE_PARTITIONS,
        ApiKey::IncrementalAlterConfigs => &INCREMENTAL_ALTER_CONFIGS,
        ApiKey::DescribeCluster => &DESCRIBE_CLUSTER,
        ApiKey::OffsetCommit => &groups::OFFSET_COMMIT,
        ApiKey::OffsetFetch => &groups::OFFSET_FETCH,
        ApiKey::JoinGroup => &groups::JOIN_GROUP,
        ApiKey::Heartbeat => &groups::HEARTBEAT,
        ApiKey::LeaveGroup => &groups::LEAVE_GROUP,
        ApiKey::SyncGroup => &groups::SYNC_GROUP,
        ApiKey::DescribeGroups => &groups::DESCRIBE_GROUPS,
        ApiKey::ListGroups => &groups::LIST_GROUPS,
        ApiKey::DeleteGroups => &groups::DELETE_GROUPS,
        ApiKey::OffsetDelete => &groups::OFFSET_DELETE,
        ApiKey::AddPartitionsToTxn => &ADD_PARTITIONS_TO_TXN,
        ApiKey::TxnOffsetCommit => &TXN_OFFSET_COMMIT,
        ApiKey::DescribeProducers => &DESCRIBE_PRODUCERS,
        ApiKey::DescribeTopicPartitions => &DESCRIBE_TOPIC_PARTITIONS,
        ApiKey::DescribeUserScramCredentials => &DESCRIBE_USER_SCRAM_CREDENTIALS,
        ApiKey::ListConfigResources => &LIST_CONFIG_RESOURCES,
        ApiKey::ShareGroupHeartbeat => &groups::SHARE_GROUP_HEARTBEAT,
        ApiKey::ConsumerGroupHeartbeat => &groups::CONSUMER_GROUP_HEARTBEAT,
        ApiKey::AddOffsetsToTxn => &ADD_OFFSETS_TO_TXN,
        ApiKey::EndTxn => &END_TXN,
        ApiKey::DescribeAcls => &DESCRIBE_ACLS,
        ApiKey::CreateAcls | ApiKey::DeleteAcls => &ALTER_ACLS,
        ApiKey::DescribeClientQuotas => &DESCRIBE_CLIENT_QUOTAS,
        ApiKey::SaslHandshake => &SASL_HANDSHAKE,
        ApiKey::SaslAuthenticate => &SASL_AUTHENTICATE,
        _ => return None,
    })
}

const fn since(from: i16, kind: Kind) -> Field {
    Field { from, to: i16::MAX, kind }
}

const fn between(from: i16, to: i16, kind: Kind) -> Field {
    Field { from, to, kind }
}

const fn always(kind: Kind) -> Field {
    since(0, kind)
}

const I8: Kind = Kind::Fixed(1);
const BOOL: Kind = Kind::Fixed(1);
const I16: Kind = Kind::Fixed(2);
const I32: Kind = Kind::Fixed(4);
const I64: Kind = Kind::Fixed(8);
const UUID: Kind = Kind::Fixed(16);

const LIST_OFFSETS: Shape = Shape {
    flexible_from: 6,
    fields: &[
        always(I32),
        since(2, I8),
        always(Kind::Array(&Kind::Struct(&[
            always(Kind::Text),
            always(Kind::Array(&Kind::Struct(&[always(I32), since(4, I32), always(I64)]))),
        ]))),
        since(10, I32),
    ],
};

const METADATA: Shape = Shape {
    flexible_from: 9,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[since(10, UUID), always(Kind::Text)]))),
        since(4, BOOL),
        between(8, 10, BOOL),
        since(8, BOOL),
    ],
};

const FIND_COORDINATOR: Shape = Shape {
    flexible_from: 3,
    fields: &[between(0, 3, Kind::Text), since(1, I8), since(4, Kind::Array(&Kind::Text))],
};

const CREATE_TOPICS: Shape = Shape {
    flexible_from: 5,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[
            always(Kind::Text),
            always(I32),
            always(I16),
            always(Kind::Array(&Kind::Struct(&[always(I32), always(Kind::Array(&I32))]))),
            always(Kind::Array(&Kind::Struct(&[always(Kind::Text), always(Kind::Text)]))),
        ]))),
        always(I32),
        always(BOOL),
    ],
};

const DELETE_TOPICS: Shape = Shape {
    flexible_from: 4,
    fields: &[
        since(6, Kind::Array(&Kind::Struct(&[always(Kind::Text), always(UUID)]))),
        between(0, 5, Kind::Array(&Kind::Text)),
        always(I32),
    ],
};

const DELETE_RECORDS: Shape = Shape {
    flexible_from: 2,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[
            always(Kind::Text),
            always(Kind::Array(&Kind::Struct(&[always(I32), always(I64)]))),
        ]))),
        always(I32),
    ],
};

const INIT_PRODUCER_ID: Shape = Shape {
    flexible_from: 2,
    fields: &[always(Kind::Text), always(I32), since(3, I64), since(3, I16)],
};

const OFFSET_FOR_LEADER_EPOCH: Shape = Shape {
    flexible_from: 4,
    fields: &[
        since(3, I32),
        always(Kind::Array(&Kind::Struct(&[
            always(Kind::Text),
            always(Kind::Array(&Kind::Struct(&[always(I32), always(I32), always(I32)]))),
        ]))),
    ],
};

const DESCRIBE_CONFIGS: Shape = Shape {
    flexible_from: 4,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[
            always(I8),
            always(Kind::Text),
            always(Kind::Array(&Kind::Text)),
        ]))),
        always(BOOL),
        since(3, BOOL),
    ],
};

const ALTER_CONFIGS: Shape = Shape {
    flexible_from: 2,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[
            always(I8),
            always(Kind::Text),
            always(Kind::Array(&Kind::Struct(&[always(Kind::Text), always(Kind::Text)]))),
        ]))),
        always(BOOL),
    ],
};

const DESCRIBE_LOG_DIRS: Shape = Shape {
    flexible_from: 2,
    fields: &[always(Kind::Array(&Kind::Struct(&[always(Kind::Text), always(Kind::Array(&I32))])))],
};

/// Up to version 3. Later versions are answered without decoding.
const TOPIC_PARTITIONS: Kind =
    Kind::Array(&Kind::Struct(&[always(Kind::Text), always(Kind::Array(&I32))]));

const ADD_PARTITIONS_TO_TXN: Shape = Shape {
    flexible_from: 3,
    fields: &[
        since(
            4,
            Kind::Array(&Kind::Struct(&[
                always(Kind::Text),
                always(I64),
                always(I16),
                always(BOOL),
                always(TOPIC_PARTITIONS),
            ])),
        ),
        between(0, 3, Kind::Text),
        between(0, 3, I64),
        between(0, 3, I16),
        between(0, 3, TOPIC_PARTITIONS),
    ],
};

const TXN_OFFSET_COMMIT: Shape = Shape {
    flexible_from: 3,
    fields: &[
        always(Kind::Text),
        always(Kind::Text),
        always(I64),
        always(I16),
        since(3, I32),
        since(3, Kind::Text),
        since(3, Kind::Text),
        always(Kind::Array(&Kind::Struct(&[
            always(Kind::Text),
            always(Kind::Array(&Kind::Struct(&[
                always(I32),
                always(I64),
                since(2, I32),
                always(Kind::Text),
            ]))),
        ]))),
    ],
};

const NAMES: Field = always(Kind::Array(&Kind::Struct(&[always(Kind::Text)])));

const DESCRIBE_TOPIC_PARTITIONS: Shape = Shape {
    flexible_from: 0,
    fields: &[NAMES, always(I32), always(Kind::Nullable(&[always(Kind::Text), always(I32)]))],
};

const DESCRIBE_USER_SCRAM_CREDENTIALS: Shape = Shape { flexible_from: 0, fields: &[NAMES] };

const LIST_CONFIG_RESOURCES: Shape =
    Shape { flexible_from: 0, fields: &[since(1, Kind::Array(&I8))] };

const DESCRIBE_PRODUCERS: Shape = Shape { flexible_from: 0, ..DESCRIBE_LOG_DIRS };

const CREATE_PARTITIONS: Shape = Shape {
    flexible_from: 2,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[
            always(Kind::Text),
            always(I32),
            always(Kind::Array(&Kind::Struct(&[always(Kind::Array(&I32))]))),
        ]))),
        always(I32),
        always(BOOL),
    ],
};

const INCREMENTAL_ALTER_CONFIGS: Shape = Shape {
    flexible_from: 1,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[
            always(I8),
            always(Kind::Text),
            always(Kind::Array(&Kind::Struct(&[
                always(Kind::Text),
                always(I8),
                always(Kind::Text),
            ]))),
        ]))),
        always(BOOL),
    ],
};

const DESCRIBE_CLUSTER: Shape =
    Shape { flexible_from: 0, fields: &[always(BOOL), since(1, I8), since(2, BOOL)] };

const ADD_OFFSETS_TO_TXN: Shape = Shape {
    flexible_from: 3,
    fields: &[always(Kind::Text), always(I64), always(I16), always(Kind::Text)],
};

const END_TXN: Shape = Shape {
    flexible_from: 3,
    fields: &[always(Kind::Text), always(I64), always(I16), always(BOOL)],
};

const DESCRIBE_ACLS: Shape = Shape {
    flexible_from: 2,
    fields: &[
        always(I8),
        always(Kind::Text),
        always(I8),
        always(Kind::Text),
        always(Kind::Text),
        always(I8),
        always(I8),
    ],
};

/// A creation has the same fields as a filter.
const ALTER_ACLS: Shape =
    Shape { flexible_from: 2, fields: &[always(Kind::Array(&Kind::Struct(DESCRIBE_ACLS.fields)))] };

const SASL_HANDSHAKE: Shape = Shape { flexible_from: i16::MAX, fields: &[always(Kind::Text)] };

const SASL_AUTHENTICATE: Shape = Shape { flexible_from: 2, fields: &[always(Kind::Bytes)] };

const DESCRIBE_CLIENT_QUOTAS: Shape = Shape {
    flexible_from: 1,
    fields: &[
        always(Kind::Array(&Kind::Struct(&[always(Kind::Text), always(I8), always(Kind::Text)]))),
        always(BOOL),
    ],
};
