//! Authenticates a connection, and tracks when its SASL session expires.

use std::time::Duration;

use alluvium_metadata::Requester;
use alluvium_zerocopy_net::SocketSender;
use kafka_protocol::messages::ApiKey;
use tokio::time::{Instant, sleep, timeout};

use super::connection::send;
use crate::api::sasl::{Authenticated, Authentication, Step};
use crate::net::{Disconnect, Frame, FrameReader, Offered, Stream, Timeouts};
use crate::state::BrokerState;

/// The size limit of a request before authentication. It is too small to use the request budget.
const MAX_FRAME_BYTES: u32 = 16 << 10;
/// The time limit of the TLS handshake, and of a SASL exchange.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Replaces an invalid `connection.failed.authentication.delay.ms`.
const FAILURE_DELAY_MS: u64 = 100;

/// Returns the time limit of each stage of authentication.
pub(super) fn time_limit(state: &BrokerState) -> Duration {
    TIMEOUT.min(Duration::from_millis(state.settings.stall_ms))
}

/// A connection's identity.
#[derive(Debug)]
pub(super) struct Login {
    pub(super) requester: Requester,
    /// The latest SASL authentication, and the time at which it expires.
    session: Option<(Authenticated, Option<Instant>)>,
}

impl Login {
    pub(super) const fn new(requester: Requester) -> Self {
        Self { requester, session: None }
    }

    /// Returns whether a request starts a reauthentication (KIP-368). Fails for any other request
    /// once the session has expired.
    pub(super) fn is_renewed_by(&self, key: ApiKey) -> Result<bool, Disconnect> {
        match self.session {
            Some((_, Some(_))) if key == ApiKey::SaslHandshake => Ok(true),
            Some((_, Some(expiry))) if Instant::now() >= expiry => Err(Disconnect::SessionExpired),
            _ => Ok(false),
        }
    }

    /// Runs a SASL exchange, starting with `first` if that has already been read.
    pub(super) async fn authenticate(
        &mut self,
        state: &BrokerState,
        mechanisms: &[Offered],
        (stream, reader): (&mut Stream, &mut FrameReader),
        mut first: Option<Frame>,
    ) -> Result<(), Disconnect> {
        let (limit, sender) = (time_limit(state), &mut SocketSender::new());
        let timeouts = Timeouts { idle: Duration::MAX, stall: limit };
        let mut running = Authentication::new(mechanisms, self.session.as_ref().map(|it| &it.0));
        let exchange = async {
            loop {
                let mut frame = match first.take() {
                    Some(frame) => frame,
                    None => reader
                        .read(stream, &state.budget, MAX_FRAME_BYTES, &timeouts)
                        .await
                        .map_err(explain)?
                        .ok_or(Disconnect::Gone)?,
                };
                let (reply, step) = running.step(state, &mut frame.bytes)?;
                if matches!(step, Step::Failed(_)) {
                    let key = "connection.failed.authentication.delay.ms";
                    let delay = state.settings.number(key).unwrap_or(FAILURE_DELAY_MS);
                    sleep(Duration::from_millis(delay)).await;
                }
                // The session starts before the client learns its lifetime.
                let started = Instant::now();
                send(stream, sender, reply, limit).await?;
                match step {
                    Step::Running(next) => running = next,
                    Step::Done(authenticated) => return Ok((authenticated, started)),
                    Step::Failed(reason) => return Err(Disconnect::Authentication { reason }),
                }
            }
        };
        let (done, started) = timeout(limit, exchange)
            .await
            .map_err(|_elapsed| Disconnect::AuthenticationTimeout)??;
        self.requester = Requester::user(&done.user, self.requester.address());
        let expiry = done.lifetime.and_then(|it| started.checked_add(it));
        self.session = Some((done, expiry));
        Ok(())
    }
}

/// Replaces the advice of a size error, which concerns authenticated connections.
fn explain(error: Disconnect) -> Disconnect {
    let Disconnect::FrameSize { size, max } = error else { return error };
    let reason =
        format!("request size {size} is out of range (0..={max}); check `security.protocol`");
    Disconnect::Authentication { reason }
}
