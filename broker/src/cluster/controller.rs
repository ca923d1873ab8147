//! Requests to the active controller, which the metadata observer locates.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::Requester;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AlterPartitionReassignmentsRequest, AlterPartitionRequest,
    ApiVersionsResponse, AssignReplicasToDirsRequest, BrokerHeartbeatRequest,
    BrokerRegistrationRequest, CreateTopicsRequest, CreateTopicsResponse, DefaultPrincipalData,
    ElectLeadersRequest, EnvelopeRequest,
};
use kafka_protocol::protocol::{Encodable, Request};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::connection::{check, enclose, unwrap};
use super::{CLIENT_ID, CallError, Connection, RETRY_BACKOFF};
use crate::security::ClientSecurity;

const MAX_CONNECTIONS: usize = 16;

/// The controller that last served the metadata log.
#[derive(Debug, PartialEq)]
pub(crate) struct Active {
    pub(super) address: String,
    pub(super) cluster_id: String,
    /// The address from which this broker reaches the controller.
    pub(super) local_ip: IpAddr,
    pub(crate) versions: ApiVersionsResponse,
}

/// A request whose response can report `NOT_CONTROLLER`.
pub(crate) trait ControllerRequest: Request {
    fn error_code(response: &Self::Response) -> i16;
}

macro_rules! controller_requests {
    ($($request:ty),*) => {$(
        impl ControllerRequest for $request {
            fn error_code(response: &Self::Response) -> i16 {
                response.error_code
            }
        }
    )*};
}

controller_requests!(
    AllocateProducerIdsRequest,
    AlterPartitionReassignmentsRequest,
    AlterPartitionRequest,
    AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest,
    BrokerRegistrationRequest,
    ElectLeadersRequest,
    EnvelopeRequest
);

impl ControllerRequest for CreateTopicsRequest {
    fn error_code(response: &CreateTopicsResponse) -> i16 {
        response.topics.first().map_or(0, |topic| topic.error_code)
    }
}

/// A pool of connections that follows the active controller.
#[doc(alias = "NodeToControllerChannelManager")]
#[derive(Debug)]
pub(crate) struct Controller {
    active: watch::Receiver<Option<Arc<Active>>>,
    pub(super) security: Arc<ClientSecurity>,
    idle: Mutex<Vec<(String, Connection)>>,
    permits: Semaphore,
    /// The time limit of a call. Each attempt gets half of it.
    limit: Duration,
}

impl Controller {
    pub(super) fn new(
        active: watch::Receiver<Option<Arc<Active>>>,
        security: Arc<ClientSecurity>,
        limit: Duration,
    ) -> Self {
        Self {
            active,
            security,
            idle: Mutex::default(),
            permits: Semaphore::new(MAX_CONNECTIONS),
            limit,
        }
    }

    /// Returns a channel with its own connections.
    pub(super) fn separate(&self, limit: Duration) -> Self {
        Self::new(self.active.clone(), Arc::clone(&self.security), limit)
    }

    pub(crate) fn active(&self) -> Option<Arc<Active>> {
        self.active.borrow().clone()
    }

    /// Sends a request, and repeats it after a network error or a controller failover.
    pub(crate) async fn call<Q: ControllerRequest>(
        &self,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, CallError> {
        let mut last = CallError::TimedOut;
        let attempts = async {
            let _permit = self.permits.acquire().await;
            let mut active = self.active.clone();
            loop {
                let address = active.borrow_and_update().as_ref().map(|it| it.address.clone());
                tokio::select! {
                    result = self.attempt(address, version, request) => match result {
                        Ok(response) => return response,
                        Err(error) => last = error,
                    },
                    // A frozen controller never answers.
                    Ok(()) = active.changed() => continue,
                }
                sleep(RETRY_BACKOFF).await;
            }
        };
        let response = timeout(self.limit, attempts).await;
        response.map_err(|_elapsed| last)
    }

    async fn attempt<Q: ControllerRequest>(
        &self,
        address: Option<String>,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, CallError> {
        let not_controller = ResponseError::NotController;
        let address = address.ok_or(CallError::Rejected(not_controller))?;
        let idle = self.idle.lock().pop().filter(|(to, _)| *to == address);
        let mut connection = match idle {
            Some((_, connection)) => connection,
            None => Connection::open(&self.security, &address, CLIENT_ID).await?,
        };
        let response = connection.call(version, request, self.limit / 2).await?;
        self.idle.lock().push((address, connection));
        if Q::error_code(&response) == not_controller.code() {
            return Err(CallError::Rejected(not_controller));
        }
        Ok(response)
    }

    /// Forwards a client's request in an envelope. Both messages include their headers.
    pub(crate) async fn forward(
        &self,
        request: Bytes,
        client: &Requester,
    ) -> Result<Bytes, CallError> {
        let mut principal = BytesMut::new();
        principal.put_i16(0); // schema version
        let user = DefaultPrincipalData::default().with_type("User".into());
        user.with_name(client.name().to_owned().into()).encode(&mut principal, 0)?;
        let envelope = EnvelopeRequest::default()
            .with_request_data(request)
            .with_request_principal(Some(principal.freeze()))
            .with_client_host_address(match client.address() {
                IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
                IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
            });
        let response = self.call(0, &envelope).await?;
        check(response.error_code)?;
        response.response_data.ok_or(CallError::Frame)
    }

    /// Sends a request with a client's permissions.
    pub(super) async fn call_as<Q: Request>(
        &self,
        client: &Requester,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, CallError> {
        unwrap::<Q>(version, self.forward(enclose(version, request)?, client).await?)
    }
}
