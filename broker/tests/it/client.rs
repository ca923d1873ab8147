//! An in-process test broker and a client that can send any request version.
#![expect(clippy::disallowed_methods, reason = "the tests host a broker as an application does")]

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use alluvium_broker::{Broker, Settings};
use alluvium_log_manager::BrokerConfig;
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Codec, Offset, ProducerEpoch, ProducerId, Sequence, SimpleRecord,
    Timestamp,
};
use bytes::{Buf, Bytes};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    ApiKey, BrokerId, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeConfigsRequest, FetchRequest, IncrementalAlterConfigsRequest, MetadataRequest,
    ProduceRequest, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request, StrBytes};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_mins(1);

/// A broker in this process.
pub(crate) struct TestBroker {
    runtime: Runtime,
    broker: Option<Broker>,
    pub(crate) addr: SocketAddr,
}

impl TestBroker {
    /// Starts a broker on a new disk, with the topic `t`.
    pub(crate) fn with_topic(partitions: i32) -> (TempDir, Self, Client) {
        let (disk, broker, mut client) = Self::empty();
        client.create("t", partitions);
        (disk, broker, client)
    }

    /// Starts a broker on a new disk, and connects to it.
    pub(crate) fn empty() -> (TempDir, Self, Client) {
        Self::empty_with(|_settings| {})
    }

    pub(crate) fn empty_with(change: impl FnOnce(&mut Settings)) -> (TempDir, Self, Client) {
        let disk = tempfile::tempdir().unwrap();
        let broker = Self::start_with(disk.path(), change);
        let client = broker.client();
        (disk, broker, client)
    }

    pub(crate) fn start(data: &Path) -> Self {
        Self::start_with(data, |_settings| {})
    }

    pub(crate) fn start_with(data: &Path, change: impl FnOnce(&mut Settings)) -> Self {
        let dirs = data.to_str().unwrap();
        let (logs, _unknown) =
            BrokerConfig::from_properties([("log.dirs", dirs), ("log.retention.ms", "-1")])
                .unwrap();
        let mut settings = Settings::new(logs);
        change(&mut settings);
        Self::with_settings(settings)
    }

    pub(crate) fn with_settings(settings: Settings) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let broker = runtime
            .block_on(async { tokio::spawn(Broker::start(settings)).await.unwrap().unwrap() });
        runtime.block_on(async { timeout(DEADLINE, broker.ready()).await.unwrap() });
        let addr = broker.addr();
        Self { runtime, broker: Some(broker), addr }
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.addr)
    }

    /// Waits for the reason that the broker must stop.
    pub(crate) fn failed(&self) -> String {
        let failed = self.broker.as_ref().unwrap().failed();
        self.runtime.block_on(async { timeout(DEADLINE, failed).await.unwrap() })
    }

    pub(crate) fn metrics_addr(&self) -> SocketAddr {
        self.broker.as_ref().unwrap().metrics_addr().unwrap()
    }

    pub(crate) fn addrs(&self) -> Vec<SocketAddr> {
        self.broker.as_ref().unwrap().addrs().collect()
    }

    /// Shuts down and returns whether the shutdown was clean.
    pub(crate) fn stop(mut self) -> bool {
        let broker = self.broker.take().unwrap();
        self.runtime.block_on(async { tokio::spawn(broker.stop()).await.unwrap().unwrap() })
    }
}

/// A plaintext or TLS connection.
pub(crate) struct Client<S = TcpStream> {
    pub(crate) socket: S,
    correlation_id: i32,
}

impl Client {
    pub(crate) fn connect(addr: SocketAddr) -> Self {
        let socket = TcpStream::connect(addr).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        socket.set_nodelay(true).unwrap();
        Self::over(socket)
    }
}

impl<S: Read + Write> Client<S> {
    pub(crate) const fn over(socket: S) -> Self {
        Self { socket, correlation_id: 0 }
    }

    /// Sends a request and reads its response.
    pub(crate) fn call<Q: Request>(&mut self, version: i16, request: &Q) -> Q::Response {
        self.send(version, request);
        self.receive::<Q>(version)
    }

    pub(crate) fn send<Q: Request>(&mut self, version: i16, request: &Q) {
        let frame = self.frame(version, request);
        self.socket.write_all(&frame).unwrap();
    }

    /// Encodes a request with its length prefix.
    pub(crate) fn frame<Q: Request>(&mut self, version: i16, request: &Q) -> Vec<u8> {
        self.correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(Q::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(StrBytes::from_static_str("test")));
        let mut frame = Vec::new();
        header.encode(&mut frame, Q::header_version(version)).unwrap();
        request.encode(&mut frame, version).unwrap();
        framed(&frame)
    }

    pub(crate) fn receive<Q: Request>(&mut self, version: i16) -> Q::Response {
        let mut body = self.receive_frame();
        let key = ApiKey::try_from(Q::KEY).unwrap();
        let header_version = key.response_header_version(version);
        let header = ResponseHeader::decode(&mut body, header_version).unwrap();
        assert_eq!(header.correlation_id, self.correlation_id);
        let response = Q::Response::decode(&mut body, version).unwrap();
        assert!(!body.has_remaining(), "{} bytes too many", body.remaining());
        response
    }

    pub(crate) fn receive_frame(&mut self) -> Bytes {
        read_frame(&mut self.socket).unwrap()
    }

    /// Returns whether the broker closes the connection without sending more. Panics on timeout.
    pub(crate) fn is_closed(&mut self) -> bool {
        match self.socket.read(&mut [0]) {
            Ok(len) => len == 0,
            Err(error) => is_end(&error),
        }
    }

    /// Sends raw bytes and returns whether the broker then closes the connection.
    pub(crate) fn is_closed_by(&mut self, bytes: &[u8]) -> bool {
        self.socket.write_all(bytes).unwrap();
        self.is_closed()
    }

    /// Sends a request and returns whether the broker disconnects instead of responding.
    pub(crate) fn is_closed_now(&mut self) -> bool {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let frame = self.frame(12, &request);
        self.socket.write_all(&frame).is_err()
            || read_frame(&mut self.socket).is_err_and(|error| is_end(&error))
    }

    pub(crate) fn create(&mut self, topic: &str, partitions: i32) {
        let response = self.call(7, &create_topic(topic, partitions));
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }

    /// Creates a topic and returns the error code.
    pub(crate) fn try_create(&mut self, topic: &str, partitions: i32) -> i16 {
        self.call(7, &create_topic(topic, partitions)).topics[0].error_code
    }

    /// Deletes a topic by name and returns the error code.
    pub(crate) fn delete(&mut self, version: i16, topic: &str) -> i16 {
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]);
        self.call(version, &request).responses[0].error_code
    }

    /// Deletes a topic by ID and returns the error code.
    pub(crate) fn delete_by_id(&mut self, id: uuid::Uuid) -> i16 {
        let topic = DeleteTopicState::default().with_name(None).with_topic_id(id);
        self.call(6, &DeleteTopicsRequest::default().with_topics(vec![topic])).responses[0]
            .error_code
    }

    /// Sets a topic config and returns the error code.
    pub(crate) fn set_config(&mut self, topic: &str, key: &str, value: &str) -> i16 {
        self.call(1, &alter_config(topic, key, 0, Some(value))).responses[0].error_code
    }

    pub(crate) fn metadata(&mut self, topic: &str) -> MetadataResponseTopic {
        let wanted = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        self.call(12, &request).topics.remove(0)
    }

    pub(crate) fn produce(&mut self, topic: &str, records: Bytes) -> PartitionProduceResponse {
        self.produce_one(9, &produce(topic, -1, records))
    }

    /// Sends a Produce request and returns the result of its first partition.
    pub(crate) fn produce_one(
        &mut self,
        version: i16,
        request: &ProduceRequest,
    ) -> PartitionProduceResponse {
        self.call(version, request).responses.remove(0).partition_responses.remove(0)
    }

    /// Appends a batch of records with these values, and returns the offset of the first.
    pub(crate) fn append(&mut self, topic: &str, values: &[&str]) -> i64 {
        let appended = self.produce(topic, batch(values));
        assert_eq!(appended.error_code, 0, "{appended:?}");
        appended.base_offset
    }

    pub(crate) fn fetch(&mut self, topic: &str, offset: i64) -> PartitionData {
        self.fetch_one(12, &fetch(topic, offset))
    }

    /// Sends a Fetch request and returns the result of its first partition.
    pub(crate) fn fetch_one(&mut self, version: i16, request: &FetchRequest) -> PartitionData {
        self.call(version, request).responses.remove(0).partitions.remove(0)
    }
}

/// Adds the length prefix to a request or response.
pub(crate) fn framed(body: &[u8]) -> Vec<u8> {
    [&u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat()
}

/// Reads a request or response, and removes its length prefix.
pub(crate) fn read_frame(socket: &mut impl Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut body = vec![0; usize::try_from(u32::from_be_bytes(length)).unwrap()];
    socket.read_exact(&mut body)?;
    Ok(body.into())
}

/// Asserts that the error is a disconnect and not a timeout.
fn is_end(error: &io::Error) -> bool {
    let kinds = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    assert!(kinds.contains(&error.kind()), "the connection is still open: {error}");
    true
}

pub(crate) fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

/// Builds a `CreateTopics` request with a replication factor of 1.
pub(crate) fn create_topic(topic: &str, partitions: i32) -> CreateTopicsRequest {
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(1);
    CreateTopicsRequest::default().with_topics(vec![topic])
}

pub(crate) fn alter_config(
    topic: &str,
    key: &str,
    operation: i8,
    value: Option<&str>,
) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig::default()
        .with_name(key.to_owned().into())
        .with_config_operation(operation)
        .with_value(value.map(|value| value.to_owned().into()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(name(topic).0)
        .with_configs(vec![config]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

/// Builds a `DescribeConfigs` request for every key of one resource.
pub(crate) fn describe_configs(kind: i8, resource: &'static str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(resource.into())
        .with_configuration_keys(None);
    DescribeConfigsRequest::default().with_resources(vec![resource])
}

pub(crate) fn delete_records(topic: &str, offset: i64) -> DeleteRecordsRequest {
    let partitions = vec![DeleteRecordsPartition::default().with_offset(offset)];
    let topic = DeleteRecordsTopic::default().with_name(name(topic)).with_partitions(partitions);
    DeleteRecordsRequest::default().with_topics(vec![topic])
}

pub(crate) fn produce(topic: &str, acks: i16, records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_index(0).with_records(Some(records));
    let topic =
        TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![partition]);
    ProduceRequest::default()
        .with_transactional_id(None)
        .with_acks(acks)
        .with_timeout_ms(1000)
        .with_topic_data(vec![topic])
}

/// Builds a Fetch request that returns immediately.
pub(crate) fn fetch(topic: &str, offset: i64) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_partition(0)
        .with_fetch_offset(offset)
        .with_current_leader_epoch(-1)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(0)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic])
}

/// Builds a batch as a producer sends it.
pub(crate) fn batch(values: &[&str]) -> Bytes {
    batch_with(BatchSettings::new(Offset::new(0)), TIME, values)
}

/// Builds an idempotent producer's batch.
pub(crate) fn batch_of(producer: i64, epoch: i16, sequence: i32, values: &[&str]) -> Bytes {
    batch_with(of_producer(producer, epoch, sequence), TIME, values)
}

pub(crate) fn of_producer(id: i64, epoch: i16, sequence: i32) -> BatchSettings {
    let (id, epoch) = (ProducerId::new(id), ProducerEpoch::new(epoch));
    BatchSettings::new(Offset::new(0)).producer(id, epoch, Some(Sequence::new(sequence)))
}

/// Builds a compressed batch.
pub(crate) fn batch_in(codec: Codec, values: &[&str]) -> Bytes {
    batch_with(BatchSettings::new(Offset::new(0)).codec(codec), TIME, values)
}

pub(crate) fn batch_with(settings: BatchSettings, first_ms: i64, values: &[&str]) -> Bytes {
    let records = (first_ms..).zip(values).map(|(time, value)| record(value.as_bytes(), time));
    encode_batch(settings, records).into()
}

pub(crate) fn record(value: &[u8], time_ms: i64) -> SimpleRecord<'_> {
    SimpleRecord::new().value(value).timestamp(Timestamp::new(time_ms))
}

pub(crate) fn encode_batch<'a>(
    settings: BatchSettings,
    records: impl IntoIterator<Item = SimpleRecord<'a>>,
) -> Vec<u8> {
    let mut builder = BatchBuilder::new(settings);
    for record in records {
        builder.append(&record).unwrap();
    }
    builder.finish().unwrap().to_vec()
}

/// A timestamp older than the default retention time.
pub(crate) const TIME: i64 = 1_700_000_000_000;
