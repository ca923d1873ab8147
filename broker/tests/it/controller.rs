//! A mock KRaft quorum. Tests write its metadata log and inspect the requests that it received.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use alluvium_metadata::{Message, Struct, schemas};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, ControlRecord, LeaderEpoch, Offset, Timestamp, Uuid,
};
use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::fetch_snapshot_response::{PartitionSnapshot, TopicSnapshot};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{
    AllocateProducerIdsResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterPartitionRequest, AlterPartitionResponse, ApiKey,
    ApiVersionsResponse, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, CreateTopicsRequest, CreateTopicsResponse, DescribeAclsResponse,
    DescribeClusterResponse, ElectLeadersRequest, ElectLeadersResponse, EnvelopeRequest,
    EnvelopeResponse, FetchRequest, FetchResponse, FetchSnapshotResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, RequestHeader, ResponseHeader,
    alter_partition_response,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request};
use parking_lot::{Mutex, MutexGuard};

use crate::client::{encode_batch, framed, read_frame, record};

pub(crate) const CLUSTER_ID: &str = "bW9jay1jbHVzdGVyLWlkAA";

/// Two controllers that share one state.
pub(crate) struct Quorum {
    pub(crate) addrs: [SocketAddr; 2],
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent behaviours")]
pub(crate) struct State {
    /// One batch per record.
    log: Vec<Vec<u8>>,
    /// The active controller, which is also the leader epoch. The other one never answers.
    pub(crate) active: i32,
    pub(crate) has_authorizer: bool,
    /// Whether forwarded configs become cluster defaults.
    pub(crate) stores_defaults: bool,
    /// The features in `ApiVersions`, which have no epoch.
    pub(crate) placeholders: Vec<FinalizedFeatureKey>,
    /// The config changes that the brokers have forwarded.
    pub(crate) altered: Vec<IncrementalAlterConfigsRequest>,
    /// Whether the brokers' principal lacks `ClusterAction` for metadata fetches.
    pub(crate) denies_fetches: bool,
    pub(crate) registration_error: Option<ResponseError>,
    /// The only record of a snapshot that replaces the log.
    pub(crate) snapshot: Option<Vec<u8>>,
    /// The end offset of a valid snapshot, or 0.
    pub(crate) snapshot_end: i64,
    /// The high watermark, if it is not the end of the log.
    pub(crate) high_watermark: Option<i64>,
    /// The requested replicas of each reassignment; empty to cancel. The mock only records them.
    pub(crate) reassignments: Vec<Vec<i32>>,
    pub(crate) elections: Vec<ElectLeadersRequest>,
    pub(crate) registrations: Vec<BrokerRegistrationRequest>,
    pub(crate) heartbeats: Vec<BrokerHeartbeatRequest>,
    /// Topic id, partition and directory id.
    pub(crate) placements: Vec<(Uuid, i32, Uuid)>,
    pub(crate) refuses_isr_changes: bool,
    /// The number of partitions in each `AlterPartition` request.
    pub(crate) isr_batch_sizes: Vec<usize>,
    /// The partition epoch of each ISR change.
    pub(crate) isr_epochs: Vec<i32>,
    /// The API whose requests are never answered.
    pub(crate) ignored: Option<ApiKey>,
    /// The number of heartbeats still to fail.
    pub(crate) heartbeat_errors: u32,
    unfenced_epochs: Vec<i64>,
    next_producer_id: i64,
}

impl Quorum {
    pub(crate) fn start() -> Self {
        let state = Arc::<Mutex<State>>::default();
        state.lock().append(&feature("metadata.version", 33));
        let addrs = [0, 1].map(|id| {
            let (listener, state) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(&state));
            let addr = listener.local_addr().unwrap();
            thread::spawn(move || accept(&listener, id, &state));
            addr
        });
        Self { addrs, state }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Commits records atomically.
    pub(crate) fn commit(&self, records: impl IntoIterator<Item = Message>) {
        let mut state = self.state();
        records.into_iter().for_each(|record| state.append(&record));
    }
}

fn accept(listener: &TcpListener, id: i32, state: &Arc<Mutex<State>>) {
    for socket in listener.incoming().flatten() {
        let state = Arc::clone(state);
        thread::spawn(move || serve(socket, id, &state));
    }
}

fn serve(mut socket: TcpStream, id: i32, state: &Mutex<State>) -> io::Result<()> {
    loop {
        let frame = read_frame(&mut socket)?;
        // Stands in for the long poll of a fetch.
        thread::sleep(Duration::from_millis(10));
        let is_ignored =
            state.lock().ignored.is_some_and(|key| frame[..2] == (key as i16).to_be_bytes());
        if state.lock().active == id && !is_ignored {
            let response = state.lock().respond(frame);
            socket.write_all(&framed(&response))?;
        }
    }
}

impl State {
    pub(crate) fn end(&self) -> i64 {
        self.log.len().try_into().unwrap()
    }

    fn append(&mut self, record: &Message) {
        self.log.push(self.batch(&record.encode().unwrap()));
    }

    fn batch(&self, value: &[u8]) -> Vec<u8> {
        let settings = BatchSettings::new(Offset::new(self.end()));
        encode_batch(settings.leader_epoch(LeaderEpoch::new(self.active)), [record(value, 1)])
    }

    fn complete_snapshot(&self) -> Vec<u8> {
        let mut footer =
            BatchBuilder::new(BatchSettings::new(Offset::new(self.snapshot_end)).control(true));
        let record = ControlRecord::parse(Some(&[0, 0, 0, 4]), Some(&[0, 0, 0])).unwrap();
        footer.append_control(Some(Timestamp::new(1)), &record).unwrap();
        let batches = self.log[..usize::try_from(self.snapshot_end).unwrap()].concat();
        [&batches, footer.finish().unwrap()].concat()
    }

    fn respond(&mut self, mut frame: Bytes) -> Bytes {
        let key = ApiKey::try_from(i16::from_be_bytes([frame[0], frame[1]])).unwrap();
        let version = i16::from_be_bytes([frame[2], frame[3]]);
        let header = RequestHeader::decode(&mut frame, key.request_header_version(version));
        let header = ResponseHeader::default().with_correlation_id(header.unwrap().correlation_id);
        let mut out = BytesMut::new();
        header.encode(&mut out, key.response_header_version(version)).unwrap();
        let call = Call { frame, version, out };
        match key {
            ApiKey::ApiVersions => {
                let api = |key| ApiVersion::default().with_api_key(key).with_max_version(18);
                call.reply(
                    &ApiVersionsResponse::default()
                        .with_api_keys((0..90).map(api).collect())
                        .with_finalized_features(self.placeholders.clone()),
                )
            }
            ApiKey::DescribeAcls => {
                let code =
                    if self.has_authorizer { 0 } else { ResponseError::SecurityDisabled.code() };
                call.reply(&DescribeAclsResponse::default().with_error_code(code))
            }
            ApiKey::DescribeCluster => {
                call.reply(&DescribeClusterResponse::default().with_cluster_id(CLUSTER_ID.into()))
            }
            ApiKey::AllocateProducerIds => {
                self.next_producer_id += 1000;
                let block = AllocateProducerIdsResponse::default().with_producer_id_len(2);
                call.reply(&block.with_producer_id_start(self.next_producer_id.into()))
            }
            ApiKey::Envelope => call.handle(|it: EnvelopeRequest| {
                EnvelopeResponse::default().with_response_data(Some(self.respond(it.request_data)))
            }),
            ApiKey::IncrementalAlterConfigs => call.handle(|it| self.configure(it)),
            ApiKey::AlterPartition => call.handle(|it| self.alter(&it)),
            ApiKey::Fetch => call.handle(|it| self.fetch(&it)),
            ApiKey::BrokerRegistration => call.handle(|it| self.register(it)),
            ApiKey::BrokerHeartbeat => call.handle(|it| self.heartbeat(it)),
            ApiKey::AssignReplicasToDirs => call.handle(|it| self.assign(&it)),
            ApiKey::CreateTopics => call.handle(|it| self.create(&it)),
            ApiKey::FetchSnapshot => {
                let batch = self.snapshot.as_ref().map(|it| self.batch(it));
                let bytes = batch.unwrap_or_else(|| self.complete_snapshot());
                let chunk = PartitionSnapshot::default().with_unaligned_records(bytes.into());
                let topic = TopicSnapshot::default().with_partitions(vec![chunk]);
                call.reply(&FetchSnapshotResponse::default().with_topics(vec![topic]))
            }
            ApiKey::AlterPartitionReassignments => {
                call.handle(|it: AlterPartitionReassignmentsRequest| {
                    let replicas = it.topics[0].partitions[0].replicas.iter().flatten();
                    self.reassignments.push(replicas.map(|id| id.0).collect());
                    AlterPartitionReassignmentsResponse::default()
                })
            }
            ApiKey::ElectLeaders => call.handle(|it: ElectLeadersRequest| {
                self.elections.push(it);
                ElectLeadersResponse::default()
            }),
            key => panic!("the mock controller does not serve {key:?}"),
        }
    }

    fn configure(
        &mut self,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let results = request.resources.iter().map(|it| {
            AlterConfigsResourceResponse::default()
                .with_resource_type(it.resource_type)
                .with_resource_name(it.resource_name.clone())
        });
        let response = IncrementalAlterConfigsResponse::default().with_responses(results.collect());
        if self.stores_defaults {
            for it in &request.resources[0].configs {
                self.append(&Message::broker_config(None, &it.name, it.value.as_deref()));
            }
        }
        self.altered.push(request);
        response
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        if self.denies_fetches {
            let code = ResponseError::ClusterAuthorizationFailed.code();
            return FetchResponse::default().with_error_code(code);
        }
        let wanted = &request.topics[0].partitions[0];
        let mut data =
            PartitionData::default().with_high_watermark(self.high_watermark.unwrap_or(self.end()));
        data.current_leader.leader_id = (100 + self.active).into();
        data.current_leader.leader_epoch = self.active;
        if self.snapshot.is_some() {
            data.snapshot_id.end_offset = self.end();
        } else if wanted.fetch_offset == 0 && self.snapshot_end > 0 {
            (data.snapshot_id.end_offset, data.snapshot_id.epoch) = (self.snapshot_end, 0);
        } else if wanted.current_leader_epoch == self.active {
            data.records =
                Some(self.log[usize::try_from(wanted.fetch_offset).unwrap()..].concat().into());
        } else {
            data.error_code = ResponseError::FencedLeaderEpoch.code();
        }
        let topic = FetchableTopicResponse::default().with_partitions(vec![data]);
        FetchResponse::default().with_responses(vec![topic])
    }

    fn register(&mut self, request: BrokerRegistrationRequest) -> BrokerRegistrationResponse {
        if let Some(error) = self.registration_error {
            return BrokerRegistrationResponse::default().with_error_code(error.code());
        }
        let epoch = self.end();
        let endpoints = request.listeners.iter().map(|it| {
            Struct::new().with("Name", &*it.name).with("Host", &*it.host).with("Port", it.port)
        });
        let features = request.features.iter().map(|it| Struct::new().with("Name", &*it.name));
        let record = Message::new(&schemas::REGISTER_BROKER_RECORD)
            .with("BrokerId", request.broker_id.0)
            .with("BrokerEpoch", epoch)
            .with("IncarnationId", id(request.incarnation_id))
            .with("EndPoints", endpoints.collect::<Vec<_>>())
            .with("Features", features.collect::<Vec<_>>())
            .with("LogDirs", request.log_dirs.iter().copied().map(id).collect::<Vec<_>>());
        self.append(&record);
        self.registrations.push(request);
        BrokerRegistrationResponse::default().with_broker_epoch(epoch)
    }

    fn heartbeat(&mut self, request: BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
        if let Some(left) = self.heartbeat_errors.checked_sub(1) {
            self.heartbeat_errors = left;
            return BrokerHeartbeatResponse::default().with_error_code(-1);
        }
        let epoch = request.broker_epoch;
        let is_fenced = request.want_fence || request.current_metadata_offset < epoch;
        if !is_fenced && !self.unfenced_epochs.contains(&epoch) {
            self.unfenced_epochs.push(epoch);
            let record = Message::new(&schemas::UNFENCE_BROKER_RECORD);
            self.append(&record.with("Id", request.broker_id.0).with("Epoch", epoch));
        }
        let response =
            BrokerHeartbeatResponse::default().with_should_shut_down(request.want_shut_down);
        self.heartbeats.push(request);
        response.with_is_fenced(is_fenced)
    }

    /// Commits ISR changes without validating them.
    fn alter(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        self.isr_batch_sizes.push(request.topics.iter().map(|it| it.partitions.len()).sum());
        let mut response = AlterPartitionResponse::default();
        if self.refuses_isr_changes {
            return response.with_error_code(ResponseError::UnknownServerError.code());
        }
        for topic in &request.topics {
            let mut results = alter_partition_response::TopicData::default();
            for wanted in &topic.partitions {
                self.isr_epochs.push(wanted.partition_epoch);
                let isr = wanted.new_isr_with_epochs.iter().map(|it| it.broker_id);
                let record = partition_change(id(topic.topic_id), wanted.partition_index)
                    .with("Isr", isr.clone().map(|it| it.0).collect::<Vec<_>>());
                self.append(&record);
                let result = alter_partition_response::PartitionData::default()
                    .with_partition_index(wanted.partition_index)
                    .with_leader_epoch(wanted.leader_epoch)
                    .with_partition_epoch(wanted.partition_epoch + 1);
                results.partitions.push(result.with_isr(isr.collect()));
            }
            response.topics.push(results.with_topic_id(topic.topic_id));
        }
        response
    }

    fn assign(&mut self, request: &AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse {
        for dir in &request.directories {
            for topic in &dir.topics {
                let indexes = topic.partitions.iter().map(|it| it.partition_index);
                self.placements.extend(indexes.map(|it| (id(topic.topic_id), it, id(dir.id))));
            }
        }
        AssignReplicasToDirsResponse::default()
    }

    /// Creates each topic with one partition, on the broker that registered first.
    fn create(&mut self, request: &CreateTopicsRequest) -> CreateTopicsResponse {
        let mut response = CreateTopicsResponse::default();
        for topic in &request.topics {
            let id = Uuid::from_bytes(i128::from(self.end() + 1000).to_be_bytes());
            self.append(&Message::topic(&topic.name, id));
            self.append(&Message::partition(id, 0, &[self.registrations[0].broker_id.0]));
        }
        response.topics.resize_with(request.topics.len(), Default::default);
        response
    }
}

struct Call {
    frame: Bytes,
    version: i16,
    out: BytesMut,
}

impl Call {
    fn handle<Q: Request>(mut self, handler: impl FnOnce(Q) -> Q::Response) -> Bytes {
        let request = Q::decode(&mut self.frame, self.version).unwrap();
        self.reply(&handler(request))
    }

    fn reply(mut self, response: &impl Encodable) -> Bytes {
        response.encode(&mut self.out, self.version).unwrap();
        self.out.freeze()
    }
}

const fn id(id: uuid::Uuid) -> Uuid {
    Uuid::from_bytes(id.into_bytes())
}

pub(crate) fn feature(name: &str, level: i16) -> Message {
    Message::new(&schemas::FEATURE_LEVEL_RECORD).with("Name", name).with("FeatureLevel", level)
}

/// Returns a partition change that changes no field yet.
pub(crate) fn partition_change(topic_id: Uuid, index: i32) -> Message {
    Message::new(&schemas::PARTITION_CHANGE_RECORD)
        .with("TopicId", topic_id)
        .with("PartitionId", index)
}
