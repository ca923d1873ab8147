//! Fetch in cluster mode, for consumers and followers.

use std::sync::Arc;
use std::time::Duration;

use alluvium_metadata::MetadataImage;
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep_until};

use super::request::{FetchTopic, Request, TopicKey, WIDE};
use super::session::{Session, Slot};
use super::{at_least_0, is_on_older_segment, response};
use crate::api::leader_hints::LeaderHints;
use crate::api::replicated::deadline_after;
use crate::error::ApiError;
use crate::net::{Disconnect, Frame, Header, Peer, Reply};
use crate::replicas::{Changes, Client, Found, Read, Replicas, Throttled};
use crate::state::BrokerState;
use crate::tiered::Wanted;

/// How long a follower's fetch waits for records once it has new offsets to deliver. Responding at
/// once would double the round trips of a steady producer.
const OFFSETS_LINGER: Duration = Duration::from_millis(10);

/// Reads the partitions that changed, waiting up to `max_wait_ms` for `min_bytes` of data.
pub(crate) async fn handle(
    state: &BrokerState,
    replicas: &Replicas,
    peer: &Peer<'_>,
    header: &Header,
    frame: Frame,
    cached: &mut Option<Session>,
) -> Result<Reply, Disconnect> {
    let mut request = Request::read(header, &frame.bytes)?;
    frame.release(&state.budget);
    let is_posing = request.client().is_follower() && peer.access.cluster().is_err();
    if is_posing && request.session_epoch == 0 {
        // The sessions that are reserved for followers are not for this client.
        request.session_epoch = -1;
    }
    let mut session = match session_for(replicas, &request, cached) {
        Ok(session) => session,
        Err(error) => return Ok(response::refused(header, error.code())),
    };
    session.adopt(peer.access.acls());
    let listed = request.topics.iter().flat_map(FetchTopic::keys);
    replicas.await_leadership(listed).await;
    (request.topics, request.forgotten) = Default::default();
    let share = replicas.limits.admit_wait(if session.id == 0 { session.slots.len() } else { 0 });
    let deadline = deadline_after(if share.is_some() { request.max_wait_ms } else { 0 });
    let mut job = Job {
        state,
        replicas,
        peer,
        header,
        request: &request,
        deadline,
        is_arrival: true,
        is_posing,
    };
    loop {
        session.collect_changes();
        let reply = if session.queue.len() > 10 * WIDE {
            state.permits.request.run(|| job.attempt(&mut session)).await
        } else {
            state.usage.busy(|| job.attempt(&mut session))
        };
        if let Some(reply) = reply {
            if session.id != 0 {
                *cached = Some(session);
            }
            return Ok(reply);
        }
        job.is_arrival = false;
        tokio::select! {
            biased;
            () = session.changes.any() => {}
            () = peer.remote.finished.notified(), if state.tiering.is_some() => {}
            () = sleep_until(job.deadline) => {}
            reason = peer.gone() => return Err(reason),
        }
    }
}

fn session_for(
    replicas: &Replicas,
    request: &Request,
    cached: &mut Option<Session>,
) -> Result<Session, ResponseError> {
    // A session would keep, hash and repeat such a name for each of its partitions.
    let mut keys = request
        .topics
        .iter()
        .map(|topic| &topic.key)
        .chain(request.forgotten.iter().map(|(key, _)| key));
    if keys.any(TopicKey::is_oversized) {
        return Err(ResponseError::InvalidTopicException);
    }
    if request.is_full() {
        cached.take_if(|old| old.id == request.session_id || request.session_epoch == 0);
        return Ok(Session::open(replicas, request));
    }
    cached.take().ok_or(ResponseError::FetchSessionIdNotFound)?.resume(replicas, request)
}

struct Job<'a> {
    state: &'a BrokerState,
    replicas: &'a Replicas,
    peer: &'a Peer<'a>,
    header: &'a Header,
    request: &'a Request,
    deadline: Instant,
    /// Whether this is the request's first read, which reports a follower's progress.
    is_arrival: bool,
    /// Whether the client claims to be a follower, without the permission.
    is_posing: bool,
}

/// The result of reading the queued slots once.
#[derive(Default)]
struct Pass {
    /// The slots to include in the response.
    outcomes: Vec<(usize, Result<Found, ApiError>)>,
    bytes: u32,
    /// The part of `bytes` that counts towards the leader's throttle.
    throttled_bytes: u32,
    /// The time at which withheld records may be sent.
    unthrottled_at: Option<Instant>,
    /// See [`Job::racks`].
    racks: Option<Arc<MetadataImage>>,
    /// Whether waiting cannot improve the response.
    is_final: bool,
}

impl Job<'_> {
    /// Reads the queued slots and returns the response, unless the request should wait.
    fn attempt(&mut self, session: &mut Session) -> Option<Reply> {
        let mut pass = Pass { racks: self.racks(self.request.client()), ..Pass::default() };
        session.queue.retain(|&at| {
            let Some(slot) = &mut session.slots[at] else { return false };
            let outcome = self.read(slot, (&session.changes, at), &mut pass);
            let is_news = outcome.as_ref().map_or(true, |found| {
                found.slice().is_some()
                    || found.remote.is_some()
                    || found.diverging.is_some()
                    || found.preferred_replica.is_some()
                    || slot.sent != Some(offsets(found))
            });
            let is_behind = outcome.as_ref().is_ok_and(|found| found.is_behind);
            if is_news {
                pass.outcomes.push((at, outcome));
            }
            // A slot that changed during the wait stays queued for the next request to report.
            slot.is_queued = is_news || is_behind || !self.is_arrival;
            slot.is_queued
        });
        let now = Instant::now();
        if session.id != 0 && self.request.client().is_follower() && !pass.outcomes.is_empty() {
            self.deadline = self.deadline.min(now + OFFSETS_LINGER);
        }
        self.deadline = pass.unthrottled_at.map_or(self.deadline, |at| at.min(self.deadline));
        let is_done = pass.is_final
            || pass.bytes >= at_least_0(self.request.min_bytes)
            || session.slots.is_empty()
            || now >= self.deadline;
        is_done.then(|| self.respond(session, &pass))
    }

    fn read(
        &self,
        slot: &mut Slot,
        watcher: (&Arc<Changes>, usize),
        pass: &mut Pass,
    ) -> Result<Found, ApiError> {
        let allowed = match self.request.client() {
            _ if self.is_posing => Err(ResponseError::TopicAuthorizationFailed),
            Client::Follower { .. } => Ok(()),
            Client::Consumer { .. } => self.peer.access.topic_ref(slot.topic.as_ref()),
        };
        let outcome =
            allowed.map_err(ApiError::from).and_then(|()| self.try_read(slot, watcher, pass));
        if outcome.is_err() {
            // The replica may have been replaced, so the next read resolves it again.
            slot.watch = None;
            pass.is_final = true;
            allowed?;
            // Report a deleted topic as unknown.
            self.replicas.find(slot.topic.as_ref(), slot.position.partition)?;
        }
        outcome
    }

    fn try_read(
        &self,
        slot: &mut Slot,
        (changes, at): (&Arc<Changes>, usize),
        pass: &mut Pass,
    ) -> Result<Found, ApiError> {
        let client = self.request.client();
        let watch = match &mut slot.watch {
            Some(watch) => watch,
            unresolved => {
                let partition = self.replicas.find(slot.topic.as_ref(), slot.position.partition)?;
                unresolved.insert(partition.watch(changes, at, client))
            }
        };
        let max_bytes = at_least_0(self.request.max_bytes).min(self.state.settings.max_fetch_bytes);
        let image = pass.racks.as_ref();
        let is_near = |id| image.is_some_and(|image| self.is_in_rack(image, id));
        let is_leader_near = is_near(self.state.identity.node_id);
        let read = Read {
            client,
            quota: (&self.replicas.quotas.leader, pass.throttled_bytes),
            is_near: (image.is_some() && !is_leader_near).then_some(&is_near),
            max_bytes: at_least_0(slot.position.max_bytes)
                .min(max_bytes.saturating_sub(pass.bytes)),
            is_first: pass.bytes == 0,
            is_arrival: self.is_arrival,
        };
        let found = watch.partition.fetch(&slot.position, read).or_else(|error| {
            let (topic_id, log) = (watch.partition.topic_id, &watch.partition.log);
            let (at, response) = (&slot.position, (pass.bytes, max_bytes));
            self.peer.remote.fetch(
                self.state.tiering.as_ref(),
                Wanted { topic_id, log, at, client, response },
                error,
            )
        })?;
        pass.is_final |= found.diverging.is_some()
            || found.remote.is_some()
            || found.preferred_replica.is_some();
        match found.throttled {
            Some(Throttled::Counted { .. }) => {
                pass.throttled_bytes = pass.throttled_bytes.saturating_add(found.size());
            }
            Some(Throttled::Until(at)) if found.is_behind => pass.unthrottled_at = Some(at),
            _ => {}
        }
        pass.bytes = pass.bytes.saturating_add(found.size());
        if let Some(fetched) = &found.fetched {
            pass.is_final |= pass.bytes < at_least_0(self.request.min_bytes)
                && is_on_older_segment(&watch.partition.log, client.isolation(), fetched);
        }
        Ok(found)
    }

    /// Returns the image with the brokers' racks, if the client may be directed to a follower.
    fn racks(&self, client: Client) -> Option<Arc<MetadataImage>> {
        let applies = self.replicas.settings.is_rack_aware && self.request.rack.is_some();
        self.state.cluster().filter(|_| applies && !client.is_follower()).map(|it| it.image())
    }

    /// Returns whether a broker is in the client's rack, and reachable for it.
    fn is_in_rack(&self, image: &MetadataImage, id: i32) -> bool {
        let broker = image.broker(id).filter(|it| !it.fenced);
        broker.is_some_and(|it| it.rack.as_deref() == self.request.rack.as_deref())
            && self.state.cluster().and_then(|it| it.endpoint(image, id, self.peer.local)).is_some()
    }

    fn respond(&self, session: &mut Session, pass: &Pass) -> Reply {
        let mut served = Vec::new();
        for (at, outcome) in &pass.outcomes {
            let Some(slot) = &mut session.slots[*at] else { continue };
            let found = outcome.as_ref().ok().filter(|found| found.diverging.is_none());
            slot.sent = found.map(offsets);
            if let Some((watch, slice)) = slot.watch.as_ref().zip(found.and_then(Found::slice)) {
                self.peer.readers.note(watch.partition.topic_id, slot.position.partition, slice);
            }
            let Some(found) = found.filter(|found| found.size() > 0) else { continue };
            served.push(*at);
            if let Some(Throttled::Counted { is_in_sync }) = found.throttled {
                let bytes = usize::try_from(found.size()).unwrap_or(usize::MAX);
                self.replicas.quotas.leader.record(bytes, is_in_sync, Instant::now());
            }
        }
        // Served partitions move to the back, so that the byte limit starves no partition.
        let mut next_served = served.iter().peekable();
        session.queue.retain(|at| next_served.next_if_eq(&at).is_none());
        session.queue.extend(served);

        let entries = pass.outcomes.iter().filter_map(|(at, outcome)| {
            let slot = session.slots[*at].as_ref()?;
            Some((&slot.topic, slot.position.partition, outcome))
        });
        let entries: Vec<(&TopicKey, _, _)> = entries.collect();
        response::in_session(
            self.header,
            session.id,
            &entries,
            LeaderHints::new(self.state, self.peer.local),
        )
    }
}

const fn offsets(found: &Found) -> (i64, i64) {
    (found.high_watermark.get(), found.log_start_offset.get())
}
