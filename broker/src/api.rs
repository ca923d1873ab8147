//! Request dispatch, with one handler module per Kafka API.

mod acls;
mod alter_configs;
mod api_versions;
mod clustered;
mod codes;
mod configs;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_topic_partitions;
mod epoch;
mod fetch;
mod find_coordinator;
mod groups;
mod incremental_alter_configs;
mod init_producer_id;
mod leader_hints;
mod list_config_resources;
mod list_offsets;
mod lookup;
mod metadata;
mod offset_for_leader_epoch;
mod produce;
pub(crate) mod replicated;
pub(crate) mod sasl;
mod write_txn_markers;

use bytes::{Buf, BytesMut};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Encodable, Request};

pub(crate) use self::fetch::handle as fetch;
pub(crate) use self::fetch::session::Session;
pub(crate) use self::produce::append::append_all;
pub(crate) use self::produce::pending::PendingProduce;
pub(crate) use self::produce::plan::PlannedProduce;
pub(crate) use self::produce::predict_disks;
use crate::net::{Disconnect, Header, Peer, Reply, ReplyBuilder};
use crate::observe;
use crate::state::{BrokerState, Mode};
use crate::wire::{self, Reader};

/// The supported version range of one API.
#[derive(Clone, Copy, Debug)]
struct SupportedApi {
    key: ApiKey,
    /// The lowest version that `ApiVersions` advertises.
    advertised_min: i16,
    /// The lowest version that the broker accepts.
    min: i16,
    max: i16,
}

const fn served(key: ApiKey, min: i16, max: i16) -> SupportedApi {
    assert!(crate::access::rule(key).is_some(), "a served API needs an authorization rule");
    SupportedApi { key, advertised_min: min, min, max }
}

/// The supported APIs, ordered by API key.
///
/// As in Kafka, Produce versions 0 to 2 are advertised but rejected: librdkafka infers the
/// supported compression codecs from the lowest Produce version.
const SUPPORTED_APIS: &[SupportedApi] = &[
    SupportedApi { advertised_min: 0, ..served(ApiKey::Produce, 3, 13) },
    served(ApiKey::Fetch, 4, 18),
    served(ApiKey::ListOffsets, 1, 11),
    served(ApiKey::Metadata, 0, 13),
    served(ApiKey::OffsetCommit, 2, 9),
    served(ApiKey::OffsetFetch, 1, 9),
    served(ApiKey::FindCoordinator, 0, 6),
    served(ApiKey::JoinGroup, 0, 9),
    served(ApiKey::Heartbeat, 0, 4),
    served(ApiKey::LeaveGroup, 0, 5),
    served(ApiKey::SyncGroup, 0, 5),
    served(ApiKey::DescribeGroups, 0, 6),
    served(ApiKey::ListGroups, 0, 5),
    served(ApiKey::SaslHandshake, 0, 1),
    served(ApiKey::ApiVersions, 0, 4),
    served(ApiKey::CreateTopics, 2, 7),
    served(ApiKey::DeleteTopics, 1, 6),
    served(ApiKey::DeleteRecords, 0, 2),
    served(ApiKey::InitProducerId, 0, 5),
    served(ApiKey::OffsetForLeaderEpoch, 2, 4),
    served(ApiKey::DescribeAcls, 1, 3),
    served(ApiKey::CreateAcls, 1, 3),
    served(ApiKey::DeleteAcls, 1, 3),
    served(ApiKey::DescribeConfigs, 1, 4),
    served(ApiKey::AlterConfigs, 0, 2),
    served(ApiKey::DescribeLogDirs, 1, 4),
    served(ApiKey::SaslAuthenticate, 0, 2),
    served(ApiKey::CreatePartitions, 0, 3),
    served(ApiKey::DeleteGroups, 0, 2),
    served(ApiKey::IncrementalAlterConfigs, 0, 1),
    served(ApiKey::OffsetDelete, 0, 0),
    served(ApiKey::DescribeCluster, 0, 2),
    served(ApiKey::ConsumerGroupHeartbeat, 0, 1),
    served(ApiKey::ListConfigResources, 0, 1),
    served(ApiKey::DescribeTopicPartitions, 0, 0),
    served(ApiKey::ShareGroupHeartbeat, 1, 1),
];

/// Returns whether the broker supports this API version in either mode.
pub(crate) fn supports(key: ApiKey, version: i16) -> bool {
    let known = SUPPORTED_APIS.iter().find(|served| served.key == key);
    known.is_some_and(|served| (served.min..=served.max).contains(&version))
        || clustered::supports(key, version)
}

/// Returns whether a request can wait for minutes, and may be dropped at any of its waits.
pub(crate) fn is_long_poll(state: &BrokerState, key: ApiKey) -> bool {
    // The coordinator repeats a marker until it has a response.
    let waits_for_nodes = matches!(key, ApiKey::DeleteRecords | ApiKey::WriteTxnMarkers)
        || clustered::forward::KEYS.contains(&key);
    matches!(key, ApiKey::Fetch | ApiKey::ListOffsets | ApiKey::JoinGroup | ApiKey::SyncGroup)
        || (waits_for_nodes && state.cluster().is_some())
}

/// Handles any request except Produce and Fetch.
pub(crate) async fn handle(
    state: &BrokerState,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    observe::requested(header.key);
    match (&state.mode, header.key) {
        (Mode::Cluster { cluster, .. }, _) => {
            let handle = Box::pin(clustered::handle(state, cluster, peer, header, frame));
            if let Some(reply) = handle.await? {
                return Ok(reply);
            }
        }
        (Mode::Standalone(own), ApiKey::Metadata) => {
            return metadata::handle(state, &own.topics, peer, header, frame).await;
        }
        (Mode::Standalone(_), ApiKey::DeleteRecords) => {
            let response = Box::pin(delete_records::handle(state, &decode(header, frame)?)).await;
            return encode(header, header.version, &response);
        }
        (Mode::Standalone(own), ApiKey::InitProducerId) => {
            let (request, disks) = (decode(header, frame)?, state.manager.disks());
            let handle = init_producer_id::handle(&own.producer_ids, &disks[0].1, &request);
            return encode(header, header.version, &Box::pin(handle).await);
        }
        (Mode::Standalone(_), _) => {}
    }
    match header.key {
        ApiKey::ListOffsets => Box::pin(list_offsets::handle(state, peer, header, frame)).await,
        ApiKey::OffsetForLeaderEpoch => {
            let request = decode(header, frame)?;
            let handle = offset_for_leader_epoch::handle(state, &peer.access, &request);
            encode(header, header.version, &Box::pin(handle).await)
        }
        ApiKey::ApiVersions => state.usage.busy(|| api_versions::handle(state, header)),
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => sasl::reject(header),
        ApiKey::OffsetCommit
        | ApiKey::OffsetFetch
        | ApiKey::FindCoordinator
        | ApiKey::JoinGroup
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::SyncGroup
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups
        | ApiKey::DeleteGroups
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::OffsetDelete => Box::pin(groups::handle(state, peer, header, frame)).await,
        key => {
            let permits = match key {
                ApiKey::CreateTopics
                | ApiKey::DeleteTopics
                | ApiKey::CreatePartitions
                | ApiKey::DescribeLogDirs
                | ApiKey::AlterConfigs
                | ApiKey::IncrementalAlterConfigs => &state.permits.admin,
                _ => &state.permits.request,
            };
            let handle = || handle_blocking(state, peer, header, frame);
            permits.run(handle).await
        }
    }
}

/// Handles a request that carries no records but may block on disk I/O.
fn handle_blocking(
    state: &BrokerState,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    let (key, version, access) = (header.key, header.version, &peer.access);
    macro_rules! serve {
        ($module:ident, $($argument:expr),*) => {
            typed(header, frame, |request| $module::handle($($argument,)* &request))
        };
    }
    match (key, &state.mode) {
        (ApiKey::DescribeConfigs, _) => serve!(describe_configs, state, access),
        (ApiKey::DescribeLogDirs, _) => serve!(describe_log_dirs, state, access),
        (ApiKey::DescribeCluster, _) => serve!(describe_cluster, state, peer),
        (ApiKey::ListConfigResources, _) => serve!(list_config_resources, state, access, version),
        (ApiKey::DescribeAcls, _) => typed(header, frame, |it| acls::describe(access, &it)),
        (ApiKey::CreateAcls, Mode::Standalone(_)) => typed(header, frame, |it| acls::create(&it)),
        (ApiKey::DeleteAcls, Mode::Standalone(_)) => typed(header, frame, |it| acls::delete(&it)),
        (ApiKey::DescribeTopicPartitions, Mode::Standalone(own)) => {
            typed(header, frame, |request| {
                metadata::describe_page(state, access, &own.topics, &request)
            })
        }
        (ApiKey::AlterConfigs, Mode::Standalone(own)) => serve!(alter_configs, &own.topics),
        (ApiKey::CreateTopics, Mode::Standalone(own)) => serve!(create_topics, state, &own.topics),
        (ApiKey::DeleteTopics, Mode::Standalone(own)) => {
            serve!(delete_topics, state, &own.topics, version)
        }
        (ApiKey::CreatePartitions, Mode::Standalone(own)) => {
            serve!(create_partitions, state, &own.topics)
        }
        (ApiKey::IncrementalAlterConfigs, Mode::Standalone(own)) => {
            serve!(incremental_alter_configs, state, &own.topics)
        }
        _ => Err(Disconnect::Unsupported { key: key as i16, version }),
    }
}

/// Validates and decodes a request, runs its handler and encodes the response.
fn typed<Q: Request>(
    header: &Header,
    frame: &mut BytesMut,
    handle: impl FnOnce(Q) -> Q::Response,
) -> Result<Reply, Disconnect> {
    encode(header, schema_version(header), &handle(decode(header, frame)?))
}

/// Validates and decodes a request, leaving `frame` empty.
fn decode<Q: Request>(header: &Header, frame: &mut BytesMut) -> Result<Q, Disconnect> {
    let key = header.key;
    let version = schema_version(header);
    let mut reader = Reader::new(frame, false);
    reader.skip(header.len)?;
    wire::check(key, version, reader)?;
    let mut body = frame.split().freeze();
    body.advance(header.len);
    Q::decode(&mut body, version).map_err(|source| Disconnect::Decode { key, source })
}

fn encode<R: Encodable>(header: &Header, version: i16, response: &R) -> Result<Reply, Disconnect> {
    let mut reply = ReplyBuilder::new(header, version);
    response
        .encode(&mut reply.bytes, version)
        .map_err(|source| Disconnect::Encode { key: header.key, source })?;
    Ok(reply.finish())
}

/// Returns the schema version to decode with. `ListOffsets` 11 has the same fields as 10.
fn schema_version(header: &Header) -> i16 {
    match header.key {
        ApiKey::ListOffsets => header.version.min(10),
        _ => header.version,
    }
}
