//! Broker 1 in a cluster whose broker 2 is played by the test.

use std::io::Write;
use std::net::TcpListener;
use std::time::Duration;

use alluvium_metadata::{BrokerImage, Message, Struct, schemas};
use alluvium_record_format::Uuid;
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{FetchRequest, ProduceRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use tempfile::TempDir;
use testkit::eventually;

use crate::client::{Client, TestBroker, framed, produce};
use crate::cluster::settings;
use crate::controller::{Quorum, partition_change};

/// The ID of topic `t`.
pub(super) const ID: Uuid = Uuid::from_bytes([7; 16]);
pub(super) const WIRE_ID: uuid::Uuid = uuid::Uuid::from_bytes([7; 16]);
pub(super) const PEER_EPOCH: i64 = 1;
/// Longer than the client's read timeout, so that a missed wakeup fails the test.
pub(super) const FOREVER_MS: i32 = 200_000;

pub(super) struct Fixture {
    pub(super) broker: TestBroker,
    pub(super) quorum: Quorum,
    pub(super) peer: TcpListener,
    pub(super) disk: TempDir,
}

impl Fixture {
    /// Starts broker 1 with topic `t`, whose first replica leads.
    pub(super) fn start(partitions: i32, replicas: &[i32], extra: &[&str]) -> Self {
        Self::with_peer_features(Vec::new(), partitions, replicas, extra)
    }

    /// Like [`Self::start`], but broker 2 registers as an Alluvium broker.
    pub(super) fn without_java(partitions: i32, replicas: &[i32], extra: &[&str]) -> Self {
        let features = vec![Struct::new().with("Name", BrokerImage::ALLUVIUM_FEATURE)];
        Self::with_peer_features(features, partitions, replicas, extra)
    }

    fn with_peer_features(
        features: Vec<Struct>,
        partitions: i32,
        replicas: &[i32],
        extra: &[&str],
    ) -> Self {
        let (quorum, disk) = (Quorum::start(), tempfile::tempdir().unwrap());
        let peer = TcpListener::bind("127.0.0.1:0").unwrap();
        peer.set_nonblocking(true).unwrap();
        let port = peer.local_addr().unwrap().port();
        let endpoint =
            |name| Struct::new().with("Name", name).with("Host", "127.0.0.1").with("Port", port);
        let registration = Message::new(&schemas::REGISTER_BROKER_RECORD)
            .with("BrokerId", 2)
            .with("BrokerEpoch", PEER_EPOCH)
            .with("Fenced", false)
            .with("Features", features)
            .with("EndPoints", vec![endpoint("CLIENT"), endpoint("PLAINTEXT")]);
        let state = Uuid::from_bytes([8; 16]);
        quorum.commit([
            registration,
            Message::topic("__transaction_state", state),
            Message::partition(state, 0, &[2]),
            Message::topic("t", ID),
        ]);
        quorum.commit((0..partitions).map(|index| Message::partition(ID, index, replicas)));
        let broker = TestBroker::with_settings(settings(&quorum, 1, disk.path(), extra));
        Self { broker, quorum, peer, disk }
    }

    /// Elects a leader for partition 0 and waits until broker 1 is in the resulting `epoch`.
    pub(super) fn elect(&self, leader: i32, epoch: i32) {
        self.quorum.commit([change().with("Leader", leader)]);
        let mut client = self.broker.client();
        let request = consume([at(0, 0).with_current_leader_epoch(epoch)]);
        eventually(|| client.fetch_one(18, &request).error_code != 75);
    }

    /// Reports broker 2's position in partition 0.
    pub(super) fn follow(&self, offset: i64) -> PartitionData {
        self.broker.client().fetch_one(18, &replicate([at(0, offset)]))
    }

    /// Accepts a connection from broker 1.
    pub(super) fn accept(&self) -> Peer {
        let mut accepted = None;
        eventually(|| {
            accepted = self.peer.accept().ok();
            accepted.is_some()
        });
        let socket = accepted.unwrap().0;
        socket.set_nonblocking(false).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        Peer { connection: Client::over(socket), header: RequestHeader::default() }
    }
}

/// Broker 2's end of a connection.
pub(super) struct Peer {
    connection: Client,
    header: RequestHeader,
}

impl Peer {
    pub(super) fn has_request(&self) -> bool {
        rustix::io::ioctl_fionread(&self.connection.socket).unwrap() > 0
    }

    pub(super) fn receive<Q: Request>(&mut self) -> Q {
        let mut frame = self.connection.receive_frame();
        self.header = RequestHeader::decode(&mut frame, 2).unwrap();
        assert_eq!(self.header.request_api_key, Q::KEY);
        Q::decode(&mut frame, self.header.request_api_version).unwrap()
    }

    pub(super) fn reply<R: Encodable + HeaderVersion>(&mut self, response: &R) {
        let (mut frame, version) = (Vec::new(), self.header.request_api_version);
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        header.encode(&mut frame, R::header_version(version)).unwrap();
        response.encode(&mut frame, version).unwrap();
        self.connection.socket.write_all(&framed(&frame)).unwrap();
    }
}

/// Returns an empty change of partition 0.
pub(super) fn change() -> Message {
    partition_change(ID, 0)
}

pub(super) fn at(partition: i32, offset: i64) -> FetchPartition {
    FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(offset)
        .with_log_start_offset(0)
        .with_partition_max_bytes(1 << 20)
}

pub(super) fn consume(partitions: impl IntoIterator<Item = FetchPartition>) -> FetchRequest {
    let topic = FetchTopic::default()
        .with_topic_id(WIRE_ID)
        .with_partitions(partitions.into_iter().collect());
    FetchRequest::default().with_min_bytes(1).with_topics(vec![topic])
}

pub(super) fn replicate(partitions: impl IntoIterator<Item = FetchPartition>) -> FetchRequest {
    let mut request = consume(partitions);
    request.replica_state.replica_id = 2.into();
    request.replica_state.replica_epoch = PEER_EPOCH;
    request
}

pub(super) fn size(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, Bytes::len)
}

pub(super) fn acks_all(records: Bytes) -> ProduceRequest {
    produce("t", -1, records).with_timeout_ms(FOREVER_MS)
}

/// Appends with `acks=1`.
pub(super) fn write(client: &mut Client, partition: i32, records: Bytes) {
    let mut request = produce("t", 1, records);
    request.topic_data[0].partition_data[0].index = partition;
    assert_eq!(outcome(client, &request).error_code, 0);
}

pub(super) fn outcome(client: &mut Client, request: &ProduceRequest) -> PartitionProduceResponse {
    client.send(12, request);
    produced(client)
}

/// Reads the next Produce response, of version 9 to 12.
pub(super) fn produced(client: &mut Client) -> PartitionProduceResponse {
    let mut frame = client.receive_frame();
    ResponseHeader::decode(&mut frame, 1).unwrap();
    let mut response = <ProduceRequest as Request>::Response::decode(&mut frame, 12).unwrap();
    response.responses.remove(0).partition_responses.remove(0)
}
