//! Forwards admin requests to the active controller.

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::Decodable;

use super::configs;
use crate::api::{SupportedApi, served};
use crate::cluster::Cluster;
use crate::net::{Disconnect, Header, Peer, Reply, ReplyBuilder};
use crate::state::BrokerState;

/// The forwarded APIs. Those for delegation tokens are missing, because no listener accepts one.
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

// Fails to compile if a forwarded API has no authorization rule.
const _: () = {
    let mut index = 0;
    while index < KEYS.len() {
        served(KEYS[index], 0, 0);
        index += 1;
    }
};

pub(super) fn apis() -> impl Iterator<Item = SupportedApi> {
    KEYS.into_iter().map(|key| served(key, key.valid_versions().min, key.valid_versions().max))
}

/// Relays the controller's response. Without one, disconnects so that the client retries.
pub(super) async fn handle(
    state: &BrokerState,
    cluster: &Cluster,
    peer: &Peer<'_>,
    header: &Header,
    frame: &mut BytesMut,
) -> Result<Reply, Disconnect> {
    if let Some(rejection) = configs::validate(state, cluster, &peer.access, header, frame)? {
        return Ok(rejection);
    }
    let (key, version) = (header.key, header.version);
    let failed = |source| Disconnect::Forward { key, source };
    let forwarded = cluster.forwarder.forward(frame.split().freeze(), peer.access.requester);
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
