//! `SaslHandshake` and `SaslAuthenticate`. Source: `SaslServerAuthenticator` in Kafka.

use std::sync::Arc;
use std::time::Duration;

use alluvium_auth::sasl::{Mechanism, Progress, ScramKeys, ScramLookup, ServerExchange};
use alluvium_zerocopy_net::Response;
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};

use super::{api_versions, decode, encode, supports};
use crate::net::{Disconnect, Header, Offered, Reply};
use crate::observe;
use crate::state::BrokerState;

/// A completed authentication.
#[derive(Debug)]
pub(crate) struct Authenticated {
    pub(crate) user: String,
    mechanism: Mechanism,
    pub(crate) lifetime: Option<Duration>,
}

/// The state of an authentication after a request.
#[derive(Debug)]
pub(crate) enum Step<'a> {
    Running(Authentication<'a>),
    Done(Authenticated),
    /// The connection must be closed after the response.
    Failed(String),
}

/// One authentication of a connection.
#[derive(Debug)]
pub(crate) struct Authentication<'a> {
    mechanisms: &'a [Offered],
    /// The authentication that this one renews.
    previous: Option<&'a Authenticated>,
    /// Set by the handshake.
    exchange: Option<(&'a Offered, Box<ServerExchange>)>,
    /// Whether the handshake had version 0, after which the frames are bare SASL messages.
    is_bare: bool,
}

impl<'a> Authentication<'a> {
    pub(crate) const fn new(
        mechanisms: &'a [Offered],
        previous: Option<&'a Authenticated>,
    ) -> Self {
        Self { mechanisms, previous, exchange: None, is_bare: false }
    }

    /// Handles a frame. A request of any other API closes the connection without a response.
    pub(crate) fn step(
        mut self,
        state: &BrokerState,
        frame: &mut BytesMut,
    ) -> Result<(Reply, Step<'a>), Disconnect> {
        if self.is_bare
            && let Some(exchange) = self.exchange.take()
        {
            return match self.evaluate(exchange, frame) {
                (_, Step::Failed(reason)) => Err(Disconnect::Authentication { reason }),
                (message, step) => {
                    let len = u32::try_from(message.len()).unwrap_or(0).to_be_bytes();
                    Ok((Reply(Response::new().bytes([&len, &message[..]].concat())), step))
                }
            };
        }
        let header = &Header::parse(frame, supports)?;
        observe::requested(header.key);
        match (header.key, self.exchange.take()) {
            (ApiKey::ApiVersions, None) => {
                Ok((api_versions::handle(state, header)?, Step::Running(self)))
            }
            (ApiKey::SaslHandshake, None) => self.handshake(state, header, &decode(header, frame)?),
            (ApiKey::SaslAuthenticate, Some(exchange)) => {
                let request: SaslAuthenticateRequest = decode(header, frame)?;
                let (message, step) = self.evaluate(exchange, &request.auth_bytes);
                let response = SaslAuthenticateResponse::default().with_auth_bytes(message.into());
                let response = match &step {
                    Step::Failed(reason) => response
                        .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                        .with_error_message(Some(
                            format!("Authentication failed: {reason}").into(),
                        )),
                    Step::Done(Authenticated { lifetime: Some(lifetime), .. }) => response
                        .with_session_lifetime_ms(
                            lifetime.as_millis().try_into().unwrap_or(i64::MAX),
                        ),
                    _ => response,
                };
                Ok((encode(header, header.version, &response)?, step))
            }
            (key, _) => Err(Disconnect::Authentication {
                reason: format!("unexpected {key:?} request; the listener requires SASL"),
            }),
        }
    }

    fn handshake(
        mut self,
        state: &BrokerState,
        header: &Header,
        request: &SaslHandshakeRequest,
    ) -> Result<(Reply, Step<'a>), Disconnect> {
        let is_allowed =
            |it: &&Offered| self.previous.is_none_or(|previous| previous.mechanism == it.mechanism);
        let mut offered = self.mechanisms.iter().filter(is_allowed);
        let names = offered.clone().map(|it| it.mechanism.name().into());
        let mut response = SaslHandshakeResponse::default().with_mechanisms(names.collect());
        let start = |it: &'a Offered| {
            let exchange = ServerExchange::start(
                it.mechanism,
                Arc::clone(&it.users),
                lookup(state, it.mechanism),
            );
            (it, Box::new(exchange))
        };
        self.exchange = offered.find(|it| it.mechanism.name() == &*request.mechanism).map(start);
        self.is_bare = header.version == 0;
        let step = if self.exchange.is_some() {
            Step::Running(self)
        } else {
            response.error_code = ResponseError::UnsupportedSaslMechanism.code();
            Step::Failed(format!(
                "the mechanism {:?} is not enabled",
                format!("{:.40}", &*request.mechanism)
            ))
        };
        Ok((encode(header, header.version, &response)?, step))
    }

    fn evaluate(
        self,
        (offered, exchange): (&'a Offered, Box<ServerExchange>),
        message: &[u8],
    ) -> (Vec<u8>, Step<'a>) {
        let Offered { mechanism, lifetime, .. } = *offered;
        match exchange.step(message) {
            Ok((response, Progress::Running(next))) => {
                (response, Step::Running(Self { exchange: Some((offered, next)), ..self }))
            }
            Ok((_, Progress::Authenticated(user)))
                if self.previous.is_some_and(|it| it.user != user) =>
            {
                (
                    Vec::new(),
                    Step::Failed("reauthentication cannot change the principal".to_owned()),
                )
            }
            Ok((response, Progress::Authenticated(user))) => {
                (response, Step::Done(Authenticated { user, mechanism, lifetime }))
            }
            Err(_) => {
                (Vec::new(), Step::Failed(format!("invalid credentials for {}", mechanism.name())))
            }
        }
    }
}

/// Returns the source of SCRAM credentials in a cluster: the latest metadata.
fn lookup(state: &BrokerState, mechanism: Mechanism) -> Option<ScramLookup> {
    let (cluster, code) = (Arc::clone(state.cluster()?), mechanism.scram_code()?);
    Some(Arc::new(move |user| {
        let found = cluster.image().scram_credential(user, code)?.clone();
        let iterations = found.iterations.try_into().ok()?;
        Some(ScramKeys {
            iterations,
            salt: found.salt,
            stored_key: found.stored_key,
            server_key: found.server_key,
        })
    }))
}

/// Answers a SASL request on a connection that is not authenticating.
pub(super) fn reject(header: &Header) -> Result<Reply, Disconnect> {
    let (version, code) = (header.version, ResponseError::IllegalSaslState.code());
    if header.key == ApiKey::SaslHandshake {
        return encode(header, version, &SaslHandshakeResponse::default().with_error_code(code));
    }
    let message = Some("the connection is not authenticating".into());
    encode(
        header,
        version,
        &SaslAuthenticateResponse::default().with_error_code(code).with_error_message(message),
    )
}
