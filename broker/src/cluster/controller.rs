//! Requests to the active controller, which the metadata observer locates.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AlterPartitionRequest, ApiVersionsResponse,
    AssignReplicasToDirsRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    DefaultPrincipalData, EnvelopeRequest,
};
use kafka_protocol::protocol::{Encodable, Request};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::connection::{check, enclose, unwrap};
use super::{CLIENT_ID, CallError, Connection, RETRY_BACKOFF};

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
    AlterPartitionRequest,
    AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest,
    BrokerRegistrationRequest,
    EnvelopeRequest
);

/// A pool of connections that follows the active controller.
#[doc(alias = "NodeToControllerChannelManager")]
#[derive(Debug)]
pub(crate) struct Controller {
    active: watch::Receiver<Option<Arc<Active>>>,
    idle: Mutex<Vec<(String, Connection)>>,
    permits: Semaphore,
    /// The time limit of a call. Each attempt gets half of it.
    limit: Duration,
}

impl Controller {
    pub(super) fn new(active: watch::Receiver<Option<Arc<Active>>>, limit: Duration) -> Self {
        Self { active, idle: Mutex::default(), permits: Semaphore::new(MAX_CONNECTIONS), limit }
    }

    /// Returns a channel with its own connections.
    pub(super) fn separate(&self, limit: Duration) -> Self {
        Self::new(self.active.clone(), limit)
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
            None => Connection::open(&address, CLIENT_ID).await?,
        };
        let response = connection.call(version, request, self.limit / 2).await?;
        self.idle.lock().push((address, connection));
        if Q::error_code(&response) == not_controller.code() {
            return Err(CallError::Rejected(not_controller));
        }
        Ok(response)
    }

    /// Forwards a client's request in an envelope. Both messages include their headers.
    pub(crate) async fn forward(&self, request: Bytes, client: IpAddr) -> Result<Bytes, CallError> {
        let mut principal = BytesMut::new();
        principal.put_i16(0); // schema version
        let user = DefaultPrincipalData::default().with_type("User".into());
        user.with_name("ANONYMOUS".into()).encode(&mut principal, 0)?;
        let envelope = EnvelopeRequest::default()
            .with_request_data(request)
            .with_request_principal(Some(principal.freeze()))
            .with_client_host_address(match client {
                IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
                IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
            });
        let response = self.call(0, &envelope).await?;
        check(response.error_code)?;
        response.response_data.ok_or(CallError::Frame)
    }

    /// Sends an admin request on the broker's own behalf.
    pub(crate) async fn admin<Q: Request>(
        &self,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, CallError> {
        let own = self.active().map_or(Ipv4Addr::LOCALHOST.into(), |it| it.local_ip);
        unwrap::<Q>(version, self.forward(enclose(version, request)?, own).await?)
    }
}
