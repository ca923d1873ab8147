//! Reads the partitions of one Fetch request, for a consumer or a follower.

use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::{Isolation, Log};
use alluvium_metadata::MetadataImage;
use alluvium_record_format::Offset;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::progress::Progress;
use super::request::{Request, TopicKey};
use super::session::{Session, Slot};
use super::{at_least_0, isolation, response};
use crate::api::epoch;
use crate::api::leader_hints::LeaderHints;
use crate::api::lookup::Local;
use crate::blocking::charged_to;
use crate::error::ApiError;
use crate::net::{Header, Peer, Reply};
use crate::replicas::{Changes, Client, FetchPartition, Found, Read, Throttled, diverging};
use crate::state::BrokerState;
use crate::tiered::Wanted;
use crate::topic::Topic;

/// How long a follower's fetch waits for records once it has new offsets to deliver. Responding at
/// once would double the round trips of a steady producer.
const OFFSETS_LINGER: Duration = Duration::from_millis(10);

pub(super) struct Job<'a> {
    pub(super) state: &'a BrokerState,
    pub(super) peer: &'a Peer<'a>,
    pub(super) header: &'a Header,
    pub(super) request: &'a Request,
    pub(super) deadline: Instant,
    /// Whether this is the request's first read, which reports a follower's progress.
    pub(super) is_arrival: bool,
    /// Whether the client claims to be a follower, without the permission.
    pub(super) is_posing: bool,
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
    /// See [`Local::find_after`].
    topic: Option<Arc<Topic>>,
    /// Whether waiting cannot improve the response.
    is_final: bool,
}

impl Job<'_> {
    /// Reads the queued slots and returns the response, unless the request should wait.
    pub(super) fn attempt(&mut self, session: &mut Session) -> Option<Reply> {
        let mut pass = Pass { racks: self.racks(self.request.client()), ..Pass::default() };
        pass.outcomes.reserve_exact(session.queue.len());
        session.queue.retain(|&at| {
            let Some(slot) = &mut session.slots[at] else { return false };
            if session.disks.is_late(slot) {
                let error = || (at, Err(ResponseError::ReplicaNotAvailable.into()));
                pass.outcomes.extend(self.request.is_full().then(error));
                return true;
            }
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
            let is_reported = self.is_arrival && slot.progress != Progress::Deferred;
            slot.is_queued = is_news || is_behind || !is_reported;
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
            (slot.local, slot.watch) = (None, None);
            pass.is_final = true;
            allowed?;
            // Report a deleted topic as unknown.
            Local::find(self.state, slot.topic.as_ref(), slot.position.partition)?;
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
        let local = match &mut slot.local {
            Some(local) => &*local,
            unresolved => unresolved.insert(Local::find_after(
                &mut pass.topic,
                self.state,
                slot.topic.as_ref(),
                slot.position.partition,
            )?),
        };
        let limit = at_least_0(self.request.max_bytes).min(self.state.settings.max_fetch_bytes);
        let max_bytes = at_least_0(slot.position.max_bytes).min(limit.saturating_sub(pass.bytes));
        let (log, is_first) = (local.log(), pass.bytes == 0);
        let found = if let (Local::Replica(partition), Some(replicas)) =
            (local, self.state.replicas())
        {
            slot.watch.get_or_insert_with(|| Arc::clone(partition).watch(changes, at, client));
            let image = pass.racks.as_ref();
            let is_near = |id| image.is_some_and(|image| self.is_in_rack(image, id));
            let is_leader_near = is_near(self.state.identity.node_id);
            let read = Read {
                client,
                quota: (&replicas.quotas.leader, pass.throttled_bytes),
                is_near: (image.is_some() && !is_leader_near).then_some(&is_near),
                max_bytes,
                is_first,
                is_arrival: self.is_arrival && slot.progress == Progress::Due,
            };
            charged_to(log.disk(), || partition.fetch(&slot.position, read))
        } else {
            slot.changed = Some(log.changed(log.version()));
            let visible = isolation(self.request.replica_id, self.request.isolation_level);
            charged_to(log.disk(), || read_sole(log, &slot.position, visible, max_bytes, is_first))
        };
        let found = found.or_else(|error| {
            let (at, response) = (&slot.position, (pass.bytes, limit));
            let wanted = Wanted { topic_id: local.topic().1, log, at, client, response };
            let error = local.unless_deleted(self.state, slot.topic.as_ref(), error);
            self.peer.remote.fetch(self.state.tiering.as_ref(), wanted, error)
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
            pass.is_final |=
                pass.bytes < at_least_0(self.request.min_bytes) && fetched.is_on_older_segment;
        }
        Ok(found)
    }

    /// Returns the image with the brokers' racks, if the client may be directed to a follower.
    fn racks(&self, client: Client) -> Option<Arc<MetadataImage>> {
        let applies = self.state.replicas()?.settings.is_rack_aware && self.request.rack.is_some();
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
            if let Some((local, slice)) = slot.local.as_ref().zip(found.and_then(Found::slice)) {
                let note =
                    || self.peer.readers.note(local.topic().1, slot.position.partition, slice);
                charged_to(local.log().disk(), note);
            }
            let Some(found) = found.filter(|found| found.size() > 0) else { continue };
            served.extend((session.id != 0).then_some(*at));
            if let Some(Throttled::Counted { is_in_sync }) = found.throttled
                && let Some(replicas) = self.state.replicas()
            {
                let bytes = usize::try_from(found.size()).unwrap_or(usize::MAX);
                replicas.quotas.leader.record(bytes, is_in_sync, Instant::now());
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
        response::build(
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

/// Reads a standalone broker's log.
fn read_sole(
    log: &Log,
    at: &FetchPartition,
    isolation: Isolation,
    max_bytes: u32,
    is_first: bool,
) -> Result<Found, ApiError> {
    epoch::check(log, at.current_leader_epoch)?;
    if let Some(diverging) = diverging(log, at)? {
        return Ok(Found::new(log, Some(diverging), None));
    }
    let start = Offset::new(at.fetch_offset);
    let fetched = log.serving().read(start, max_bytes, isolation, is_first);
    Ok(Found::new(log, None, Some(fetched.map_err(|error| ApiError::from(&error))?)))
}
