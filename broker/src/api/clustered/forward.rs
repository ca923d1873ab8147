//! Forwards admin requests to the active controller.

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::Decodable;

use super::configs;
use crate::api::{SupportedApi, served};
use crate::cluster::Cluster;
use crate::net::{Disconnect, Header, Peer, Reply, ReplyBuilder};

/// The forwarded APIs. As in Kafka, a plaintext connection cannot manage delegation tokens.
pub(super) const KEYS: [ApiKey; 17] = [
    ApiKey::AddRaftVoter,
    ApiKey::AlterClientQuotas,
    ApiKey::AlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::AlterUserScramCredentials,
    ApiKey::CreateAcls,
    ApiKey::CreatePartitions,
    ApiKey::CreateTopics,
    ApiKey::DeleteAcls,
    ApiKey::DeleteTopics,
    ApiKey::DescribeQuorum,
    ApiKey::ElectLeaders,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::ListPartitionReassignments,
    ApiKey::RemoveRaftVoter,
    ApiKey::UnregisterBroker,
    ApiKey::UpdateFeatures,
];

pub(super) fn apis() -> impl Iterator<Item = SupportedApi> {
    KEYS.into_iter().map(|key| served(key, key.valid_versions().min, key.valid_versions().max))
}

/// Relays the controller's response. Without one, disconnects so that the client retries.
pub(super) async fn handle(
    cluster: &Cluster,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    if let Some(rejection) = configs::validate(&cluster.image(), header, frame)? {
        return Ok(rejection);
    }
    let (key, version) = (header.key, header.version);
    let client =
        peer.stream.socket().peer_addr().map_err(|source| Disconnect::Socket { source })?;
    let failed = |source| Disconnect::Forward { key, source };
    let forwarded = cluster.forwarder.forward(frame.split().freeze(), client.ip());
    let mut response = tokio::select! {
        response = forwarded => response.map_err(failed)?,
        reason = peer.gone() => return Err(reason),
    };
    ResponseHeader::decode(&mut response, key.response_header_version(version))
        .map_err(|error| failed(error.into()))?;
    let mut reply = ReplyBuilder::new(header, version);
    reply.bytes.put(response);
    Ok(reply.finish())
}
