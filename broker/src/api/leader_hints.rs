//! Current-leader hints (KIP-951), which save a client a metadata request after an election.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use kafka_protocol::ResponseError;

use crate::replicas::TopicRef;
use crate::state::BrokerState;

/// Looks up the leaders for one response and collects their endpoints.
pub(super) struct LeaderHints<'a> {
    state: &'a BrokerState,
    /// The address that the client connected to, which selects the listener.
    local: SocketAddr,
    pub(super) endpoints: BTreeMap<i32, Endpoint>,
}

/// A leader's address on the client's listener.
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: i32,
    pub(super) rack: Option<String>,
}

impl<'a> LeaderHints<'a> {
    pub(super) const fn new(state: &'a BrokerState, local: SocketAddr) -> Self {
        Self { state, local, endpoints: BTreeMap::new() }
    }

    /// Returns the leader's ID and epoch if `code` tells the client that its metadata is stale.
    pub(super) fn leader(
        &mut self,
        code: i16,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Option<(i32, i32)> {
        let stale = [ResponseError::NotLeaderOrFollower, ResponseError::FencedLeaderEpoch];
        stale.iter().find(|error| error.code() == code)?;
        let cluster = self.state.cluster()?;
        let image = cluster.image();
        let partition = topic.in_image(&image)?.partition(index)?;
        let leader = partition.leader?;
        let endpoint = cluster.endpoint(&image, leader, self.local)?;
        self.endpoints.entry(leader).or_insert_with(|| Endpoint {
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            rack: image.broker(leader).and_then(|broker| broker.rack.clone()),
        });
        Some((leader, partition.leader_epoch.get()))
    }
}
