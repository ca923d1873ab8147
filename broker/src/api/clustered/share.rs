//! `ShareFetch`: tells a share consumer that this broker cannot serve it.
//!
//! Java's consumer silently retries a broker that lacks the API, and any error of the whole
//! request. It throws an unexpected error of a partition to the application.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ShareFetchResponse;
use kafka_protocol::messages::share_fetch_response::{PartitionData, ShareFetchableTopicResponse};
use tokio::time::sleep_until;

use crate::api::encode;
use crate::api::replicated::deadline_after;
use crate::cluster::{Cluster, wire_id};
use crate::net::{Disconnect, Header, Peer, Reply};
use crate::replicas::TopicRef;
use crate::wire::{Malformed, Reader};

const MESSAGE: &str = "share groups need a Java broker as the partition's leader";
/// Keeps a consumer that ignores the error from spinning.
const RETRY_DELAY_MS: i32 = 200;

pub(super) async fn reject(
    cluster: &Cluster,
    peer: &Peer<'_>,
    header: &Header,
    frame: &[u8],
) -> Result<Reply, Disconnect> {
    let mut reader = Reader::new(frame, true);
    reader.skip(header.len)?;
    let (group, _member) = (reader.string()?.unwrap_or_default(), reader.string()?);
    let (session_epoch, max_wait_ms) = (reader.i32()?, reader.i32()?);
    // Four size limits, and since version 2 two flags.
    reader.skip(if header.version >= 2 { 18 } else { 16 })?;
    let mut response = ShareFetchResponse::default().with_error_message(None);
    if let Err(error) = peer.access.group(group) {
        response.error_code = error.code();
    } else if session_epoch == 0 {
        response.responses = reader.list(|reader| topic(cluster, peer, reader))?;
    } else {
        // The consumer then lists its partitions again.
        response.error_code = ResponseError::ShareSessionNotFound.code();
        sleep_until(deadline_after(max_wait_ms.min(RETRY_DELAY_MS))).await;
    }
    // `kafka-protocol` lacks version 2, whose response is the same.
    encode(header, 1, &response)
}

fn topic(
    cluster: &Cluster,
    peer: &Peer<'_>,
    reader: &mut Reader<'_>,
) -> Result<ShareFetchableTopicResponse, Malformed> {
    let (id, image) = (reader.uuid()?, cluster.image());
    let allowed = peer.access.topic_ref(TopicRef::Id(id));
    let partitions = reader.list(|reader| {
        let index = reader.i32()?;
        // Each acknowledgement has two offsets and a list of types.
        reader.list(|it| it.skip(16).and_then(|_| it.bytes()).and_then(|_| it.tagged_fields()))?;
        reader.tagged_fields()?;
        let leader = image.topic_by_id(id).and_then(|it| it.partition(index)?.leader);
        let (error, message) = match allowed {
            Err(error) => (error, None),
            Ok(()) if leader == Some(cluster.node_id) => {
                (ResponseError::UnsupportedVersion, Some(MESSAGE.into()))
            }
            Ok(()) => (ResponseError::NotLeaderOrFollower, None),
        };
        let mut data = PartitionData::default().with_partition_index(index);
        (data.current_leader.leader_id, data.current_leader.leader_epoch) = (-1, -1);
        Ok(data.with_error_code(error.code()).with_error_message(message))
    })?;
    reader.tagged_fields()?;
    Ok(ShareFetchableTopicResponse::default()
        .with_topic_id(wire_id(id))
        .with_partitions(partitions))
}
