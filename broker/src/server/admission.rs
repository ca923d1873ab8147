//! Limits connections per broker, listener and client address. Source: `ConnectionQuotas` in Kafka.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::time::{Instant, sleep_until};

use crate::blocking::lookup_host;
use crate::settings::connections::{DEFAULT_MAX, MAX, OVERRIDES, PER_IP, RATE, overrides};
use crate::state::BrokerState;

const RATE_WINDOW: Duration = Duration::from_secs(1);
/// Bounds the memory of the requests whose clients have left.
const MAX_DEPARTED: u64 = 4096;

/// What a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Scope {
    Broker,
    Listener(usize),
    Address(IpAddr),
    /// The connections that their clients have closed, and whose requests still wait.
    Departed,
}

#[derive(Debug, Default)]
struct Counts {
    open: HashMap<Scope, u32>,
    /// The start of the latest rate window, and the connections in it.
    windows: HashMap<Scope, (Instant, u32)>,
}

/// Admits the connections of one listener.
#[derive(Debug)]
pub(crate) struct Admission {
    counts: Arc<Mutex<Counts>>,
    listener: Scope,
    /// The listener's own keys for the count and the rate.
    keys: [String; 2],
    /// Whether the broker-wide limits spare this listener, so that clients cannot stop replication.
    is_protected: bool,
    /// The value of [`OVERRIDES`], and its resolved entries.
    overrides: (String, HashMap<IpAddr, u32>),
}

/// An admitted connection, which counts until this is dropped.
#[derive(Debug)]
pub(super) struct Slot(Arc<Mutex<Counts>>, Vec<Scope>);

impl Admission {
    /// Returns one for each listener, in order.
    pub(crate) fn all(state: &BrokerState) -> impl Iterator<Item = Self> {
        let (settings, counts) = (&state.settings, Arc::default());
        let protected =
            settings.security.inter_broker.as_ref().filter(|_| settings.listeners.len() > 1);
        settings.listeners.iter().enumerate().map(move |(index, it)| Self {
            counts: Arc::clone(&counts),
            listener: Scope::Listener(index),
            keys: [MAX, RATE].map(|key| it.channel.prefix() + key),
            is_protected: protected == Some(&it.channel),
            overrides: Default::default(),
        })
    }

    /// Waits for the creation rate. Returns `None` if the connection must be closed.
    pub(super) async fn admit(&mut self, state: &BrokerState, peer: SocketAddr) -> Option<Slot> {
        let (limits, hosts) = state.with_layers(|it| {
            let [own_max, own_rate] = self.keys.each_ref().map(|key| it.get(key));
            let texts = [it.dynamic(MAX), it.get(RATE), it.get(PER_IP), own_max, own_rate];
            (texts.map(|it| it?.parse().ok()), it.get(OVERRIDES).unwrap_or_default().to_owned())
        });
        let [max, rate, per_ip, own_max, own_rate] = limits;
        self.throttle(self.listener, own_rate).await;
        self.throttle(Scope::Broker, rate.filter(|_| !self.is_protected)).await;
        if hosts != self.overrides.0 {
            self.overrides.1 = resolve(&hosts).await;
            self.overrides.0 = hosts;
        }
        let max = max.unwrap_or(state.settings.max_connections);
        let limits = [
            (Scope::Broker, MAX, Some(max).filter(|_| !self.is_protected)),
            (self.listener, &self.keys[0], own_max.or(Some(max.max(DEFAULT_MAX)))),
            (
                Scope::Address(peer.ip()),
                PER_IP,
                self.overrides.1.get(&peer.ip()).copied().or(per_ip),
            ),
        ];
        let mut counts = self.counts.lock();
        for (scope, key, max) in limits {
            if max.is_some_and(|max| counts.open.get(&scope).copied().unwrap_or(0) >= max) {
                drop(counts);
                tracing::warn!(%peer, key, max, "connection limit reached");
                return None;
            }
        }
        for (scope, ..) in limits {
            *counts.open.entry(scope).or_default() += 1;
        }
        Some(Slot(Arc::clone(&self.counts), limits.map(|it| it.0).into()))
    }

    /// Waits for the first window with room. As in Kafka, each window admits at least one.
    async fn throttle(&self, scope: Scope, rate: Option<u32>) {
        let Some(rate) = rate else { return };
        let now = Instant::now();
        let advance = |(start, count): &mut (Instant, u32)| {
            if *count >= rate || now >= *start + RATE_WINDOW {
                (*start, *count) = (now.max(*start + RATE_WINDOW), 0);
            }
            *count += 1;
        };
        let start =
            self.counts.lock().windows.entry(scope).and_modify(advance).or_insert((now, 1)).0;
        if start > now {
            sleep_until(start).await;
        }
    }
}

impl Slot {
    /// Stops counting towards the configured limits, unless too many clients have left already.
    pub(super) fn depart(&mut self) {
        // Their sockets stay open, and must leave descriptors for the healthy disks.
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let mut counts = self.0.lock();
        let departed = counts.open.entry(Scope::Departed).or_default();
        if self.1 != [Scope::Departed] && u64::from(*departed) < MAX_DEPARTED.min(descriptors / 8) {
            *departed += 1;
            drop(counts);
            *self = Self(Arc::clone(&self.0), vec![Scope::Departed]);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let open = &mut self.0.lock().open;
        for scope in self.1.drain(..) {
            if let Some(count @ 2..) = open.remove(&scope) {
                open.insert(scope, count - 1);
            }
        }
    }
}

async fn resolve(text: &str) -> HashMap<IpAddr, u32> {
    let (mut limits, entries) = (HashMap::new(), overrides(text).flatten().collect::<Vec<_>>());
    for (host, count) in entries {
        match lookup_host((host.to_owned(), 0)).await {
            Ok(found) => limits.extend(found.iter().map(|it| (it.ip().to_canonical(), count))),
            Err(error) => tracing::warn!(host, %error, "ignoring an entry of `{OVERRIDES}`"),
        }
    }
    limits
}
