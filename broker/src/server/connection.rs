//! The connection loop, which handles and answers requests in order.

use std::sync::Arc;
use std::time::Duration;

use alluvium_zerocopy_net::SocketSender;
use kafka_protocol::messages::ApiKey;
use tokio::sync::watch;
use tokio::time::timeout;

use super::login::Login;
use super::pipeline::Pipeline;
use crate::access::Access;
use crate::api::{PendingProduce, Session, replicated};
use crate::net::{
    Disconnect, Frame, FrameReader, Header, Offered, Peer, Readers, Reply, ReplyBuilder,
    Reservation, Stream, Timeouts,
};
use crate::state::{BrokerState, Mode};
use crate::tiered::RemoteReads;
use crate::{api, observe};

/// How long closing waits for room in the send buffer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a connection until either side closes it.
pub(super) async fn serve(
    state: Arc<BrokerState>,
    (mut login, mechanisms): (Login, &[Offered]),
    mut stream: Stream,
    mut stopping: watch::Receiver<bool>,
) -> Result<(), Disconnect> {
    let mut reader = FrameReader::default();
    let served = async {
        if !mechanisms.is_empty() {
            let link = (&mut stream, &mut reader);
            tokio::select! {
                result = Box::pin(login.authenticate(&state, mechanisms, link, None)) => result?,
                _ = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            }
        }
        serve_requests(state, (login, mechanisms), (&mut stream, reader), stopping).await
    };
    let result = served.await;
    // Sends the TLS `close_notify`. The client may be gone, so a failure is harmless.
    timeout(CLOSE_TIMEOUT, stream.shutdown()).await.ok();
    result
}

async fn serve_requests(
    state: Arc<BrokerState>,
    (mut login, mechanisms): (Login, &[Offered]),
    (stream, mut reader): (&mut Stream, FrameReader),
    stopping: watch::Receiver<bool>,
) -> Result<(), Disconnect> {
    let local = stream.socket().local_addr().map_err(|source| Disconnect::Socket { source })?;
    let (readers, remote) = (&Readers::new(state.settings.read_ahead), &RemoteReads::default());
    let (local, mut sender) = (crate::net::canonical(local), readers.sender());
    let [idle, stall] =
        [state.settings.max_idle_ms, state.settings.stall_ms].map(Duration::from_millis);
    let (timeouts, max_bytes) = (Timeouts { idle, stall }, state.settings.max_request_bytes);
    let (mut pipeline, mut session) = (Pipeline::default(), None);
    let mut stop = stopping.clone();
    loop {
        while !pipeline.is_empty() {
            tokio::select! {
                biased;
                () = pipeline.settle_first() => {}
                _ = stop.wait_for(|stopping| *stopping) => return Ok(()),
                begun = reader.begins(stream), if pipeline.has_room(&state) => {
                    begun?;
                    break;
                }
            }
            send(stream, &mut sender, pipeline.take_settled(&state, local).await?, stall).await?;
        }
        let disk = |prefix: &[u8]| api::first_disk(&state, prefix);
        let next = tokio::select! {
            next = reader.read_for_disk(stream, &state.budget, max_bytes, &timeouts, disk) => next?,
            _ = stop.wait_for(|stopping| *stopping) => return Ok(()),
        };
        let Some(frame) = next else { break };
        let header = Header::parse(&frame.bytes, api::supports)?;
        while let Mode::Cluster { replicas, .. } = &state.mode
            && header.key != ApiKey::Produce
            && !pipeline.is_empty()
        {
            let _share =
                replicas.limits.admit_frame(frame.share.len()).ok_or(Disconnect::MemoryTimeout)?;
            tokio::select! {
                biased;
                () = pipeline.settle_first() => {}
                _ = stop.wait_for(|stopping| *stopping) => return Ok(()),
            }
            send(stream, &mut sender, pipeline.take_settled(&state, local).await?, stall).await?;
        }
        if login.is_renewed_by(header.key)? {
            Box::pin(login.authenticate(&state, mechanisms, (stream, &mut reader), Some(frame)))
                .await?;
            continue;
        }
        let access = Access::new(state.cluster().map(Arc::as_ref), &login.requester, header.key);
        let peer = Peer { stream, local, access, stopping: stopping.clone(), readers, remote };
        let (reply, share) =
            dispatch(&state, &peer, &header, frame, &mut pipeline, &mut session).await?;
        if let Some(reply) = reply {
            send(stream, &mut sender, reply, stall).await?;
        }
        // Release only after sending, to apply backpressure to clients that do not read responses.
        drop(share);
    }
    Ok(())
}

/// Handles a request. Returns the response to send now, and any reservation that it still holds.
async fn dispatch(
    state: &BrokerState,
    peer: &Peer<'_>,
    header: &Header,
    mut frame: Frame,
    pipeline: &mut Pipeline,
    session: &mut Option<Session>,
) -> Result<(Option<Reply>, Option<Reservation>), Disconnect> {
    match &state.mode {
        Mode::Cluster { cluster, .. } if cluster.has_failed() => Err(Disconnect::Stopping),
        mode if header.key == ApiKey::Produce => {
            observe::requested(header.key);
            let pending = PendingProduce::start(state, &peer.access, header, &mut frame).await?;
            state.budget.recycle(frame.bytes);
            if let Mode::Standalone(_) = mode {
                let response = pending.map(|it| it.respond(state, peer.local)).transpose()?;
                return Ok((response.map(ReplyBuilder::finish), Some(frame.share)));
            }
            pipeline.push(pending);
            Ok((None, None))
        }
        _ if header.key == ApiKey::Fetch => {
            observe::requested(header.key);
            let (reply, share) = api::fetch(state, peer, header, frame, session).await?;
            Ok((Some(reply), share))
        }
        Mode::Cluster { replicas, .. } if replicated::handles(header.key) => {
            Ok((Some(replicated::handle(state, replicas, peer, header, frame).await?), None))
        }
        _ => {
            let reply = api::handle(state, peer, header, &mut frame.bytes).await?;
            state.budget.recycle(frame.bytes);
            Ok((Some(reply), Some(frame.share)))
        }
    }
}

/// Sends a response. Fails if no bytes can be sent for the duration of `stall`.
pub(super) async fn send(
    stream: &mut Stream,
    sender: &mut SocketSender,
    mut reply: Reply,
    stall: Duration,
) -> Result<(), Disconnect> {
    loop {
        let before = reply.0.sent();
        match timeout(stall, stream.send(sender, &mut reply)).await {
            Ok(sent) => return sent.map_err(|source| Disconnect::Send { source }),
            Err(_elapsed) if reply.0.sent() == before => return Err(Disconnect::SendTimeout),
            Err(_elapsed) => {}
        }
    }
}
