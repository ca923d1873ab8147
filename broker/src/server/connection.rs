//! The connection loop, which handles and answers requests in order.

use std::mem::take;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use alluvium_zerocopy_net::SocketSender;
use futures_util::future::poll_immediate;
use kafka_protocol::messages::ApiKey;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::admission::Slot;
use super::departure::watching;
use super::login::Login;
use super::pipeline::Pipeline;
use super::shared_stream::SharedStream;
use crate::access::Access;
use crate::api::{Session, replicated};
use crate::net::{
    Disconnect, Frame, FrameReader, Header, Offered, Peer, Readers, Reply, Reservation, Stream,
    Timeouts,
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
    slot: Slot,
    mut stopping: watch::Receiver<bool>,
) -> Result<(), Disconnect> {
    let local = stream.socket().local_addr().map_err(|source| Disconnect::Socket { source })?;
    let local = crate::net::canonical(local);
    let (mut reader, mut pipeline) = (FrameReader::default(), Pipeline::new(slot));
    let served = async {
        if !mechanisms.is_empty() {
            let link = (&mut stream, &mut reader);
            tokio::select! {
                result = Box::pin(login.authenticate(&state, mechanisms, link, None)) => result?,
                _ = stopping.wait_for(|stopping| *stopping) => return Ok(()),
            }
        }
        let link = (&mut stream, reader, local);
        serve_requests(&state, (login, mechanisms), link, &mut pipeline, stopping).await
    };
    let result = served.await;
    // The request for which a sync was put off has failed, or the broker is stopping.
    if pipeline.sync(&state, &stream).await
        && let Ok(reply) = pipeline.take_settled(&state, local).await
    {
        send(&mut stream, &mut SocketSender::new(), reply, CLOSE_TIMEOUT).await.ok();
    }
    // Sends the TLS `close_notify`. The client may be gone, so a failure is harmless.
    timeout(CLOSE_TIMEOUT, stream.shutdown()).await.ok();
    result
}

async fn serve_requests(
    state: &BrokerState,
    (mut login, mechanisms): (Login, &[Offered]),
    (stream, mut reader, local): (&mut Stream, FrameReader, SocketAddr),
    pipeline: &mut Pipeline,
    stopping: watch::Receiver<bool>,
) -> Result<(), Disconnect> {
    let (readers, remote) = (&Readers::new(state.settings.read_ahead), &RemoteReads::default());
    let [idle, stall] =
        [state.settings.max_idle_ms, state.settings.stall_ms].map(Duration::from_millis);
    let (timeouts, max_bytes) = (Timeouts { idle, stall }, state.settings.max_request_bytes);
    let (mut sender, mut session, mut held) = (readers.sender(), None, None);
    let mut stop = stopping.clone();
    loop {
        let puts_off_sync = pipeline.may_put_off_sync(state) && reader.has_begun(stream).await;
        while !puts_off_sync && !pipeline.is_empty() {
            pipeline.sync(state, stream).await;
            tokio::select! {
                biased;
                () = pipeline.settle_first() => {}
                _ = stop.wait_for(|stopping| *stopping) => return Ok(()),
                begun = reader.begins(stream), if pipeline.has_room(state) => {
                    begun?;
                    break;
                }
            }
            send(stream, &mut sender, pipeline.take_settled(state, local).await?, stall).await?;
        }
        // Release only after sending, to apply backpressure to clients that do not read responses.
        drop(held.take());
        let used = take(&mut pipeline.disks);
        let disks = |prefix: &[u8]| api::predict_disks(state, prefix, &used);
        let shared = SharedStream(Mutex::new(&mut *stream));
        let read = async {
            let (stream, budget) = (&mut &shared, &state.budget);
            tokio::select! {
                next = reader.read_for_disks(stream, budget, max_bytes, &timeouts, disks) => next,
                _ = stop.wait_for(|stopping| *stopping) => Ok(None),
            }
        };
        // A sync is put off only for a request that has arrived whole.
        let respond = async {
            let mut stream = shared.0.lock().await;
            if pipeline.sync(state, &stream).await {
                let reply = pipeline.take_settled(state, local).await?;
                send(&mut stream, &mut sender, reply, stall).await?;
            }
            Ok(())
        };
        let Some(frame) = before_waiting(read, respond).await? else { break };
        pipeline.disks = used;
        let header = Header::parse(&frame.bytes, api::supports)?;
        while header.key != ApiKey::Produce && !pipeline.is_empty() {
            let quota = state.replicas().map(|it| it.limits.admit_frame(frame.share.len()));
            let _share = quota.map(|it| it.ok_or(Disconnect::MemoryTimeout)).transpose()?;
            pipeline.sync(state, stream).await;
            tokio::select! {
                biased;
                () = pipeline.settle_first() => {}
                _ = stop.wait_for(|stopping| *stopping) => return Ok(()),
            }
            send(stream, &mut sender, pipeline.take_settled(state, local).await?, stall).await?;
        }
        if login.is_renewed_by(header.key)? {
            Box::pin(login.authenticate(state, mechanisms, (stream, &mut reader), Some(frame)))
                .await?;
            continue;
        }
        let access = Access::new(state.cluster().map(Arc::as_ref), &login.requester, header.key);
        let peer = Peer { stream, local, access, stopping: stopping.clone(), readers, remote };
        let (reply, share) = dispatch(state, &peer, &header, frame, pipeline, &mut session).await?;
        if let Some(reply) = reply {
            send(stream, &mut sender, reply, stall).await?;
        }
        held = share;
    }
    Ok(())
}

/// Returns the result of `read`. If that is not ready at once, first runs `work` to its end.
async fn before_waiting<T>(
    read: impl Future<Output = Result<T, Disconnect>>,
    work: impl Future<Output = Result<(), Disconnect>>,
) -> Result<T, Disconnect> {
    tokio::pin!(read);
    if let Some(result) = poll_immediate(&mut read).await {
        return result;
    }
    work.await?;
    read.await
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
            pipeline.append(state, peer, header, &mut frame).await?;
            state.budget.recycle(frame.bytes);
            // A cluster member charges the request to its waiting quota instead.
            Ok((None, matches!(mode, Mode::Standalone(_)).then_some(frame.share)))
        }
        _ if header.key == ApiKey::Fetch => {
            observe::requested(header.key);
            let (reply, share) = api::fetch(state, peer, header, frame, session).await?;
            Ok((Some(reply), share))
        }
        Mode::Cluster { replicas, .. } if replicated::handles(header.key) => {
            let handled = replicated::handle(state, replicas, peer, header, frame);
            Ok((Some(watching(peer.stream, &mut pipeline.slot, handled).await?), None))
        }
        _ => {
            let handled = api::handle(state, peer, header, &mut frame.bytes);
            let reply = watching(peer.stream, &mut pipeline.slot, handled).await?;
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
