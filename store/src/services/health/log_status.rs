//! The part of the health report about one log's writers and consumers.

use std::ops::{Deref, Range};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use alluvium_log_manager::lifecycle::DeferredLog;
use alluvium_recovery::TopicPartition;

use crate::disk::entries::{Entries, key};
use crate::disk::source::Source;
use crate::log::OpenLog;
use crate::log::consumers::{consumers, lag, slowest};
use crate::log::registry::Registry;
use crate::values::units::from_offset;

/// A shorter wait is ordinary backpressure.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// The writers and consumers of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogStatus {
    /// The name of the log.
    pub name: String,
    /// See [`Log::size_bytes`](crate::Log::size_bytes).
    pub size_bytes: u64,
    /// The threads and futures that wait at the [size cap](crate::Config::max_bytes).
    pub blocked_writers: usize,
    /// The longest wait among them.
    pub blocked_for: Duration,
    /// The records that [`DropOldest`](crate::WhenFull::DropOldest) has deleted since the store was
    /// opened.
    pub dropped_records: u64,
    /// A higher start offset that `log-start-offset-checkpoint` had when the store was opened, and
    /// that no other file confirms. The records below it are kept. Any [trim](crate::Log::trim)
    /// clears this.
    pub unconfirmed_start: Option<u64>,
    /// The consumers, sorted by name.
    pub consumers: Vec<ConsumerStatus>,
}

/// The progress of one consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerStatus {
    /// The name of the consumer.
    pub name: String,
    /// See [`Consumer::position`](crate::Consumer::position).
    pub position: u64,
    /// The offset up to which the lag is measured.
    pub end_offset: u64,
    /// See [`Consumer::lag`](crate::Consumer::lag).
    pub lag: u64,
    /// Whether records were deleted before the consumer acknowledged them. Its reads then fail
    /// until it [seeks](crate::Consumer::seek).
    pub has_lost_records: bool,
}

impl ConsumerStatus {
    /// Returns the consumers of `log`, which has `offsets`. Releases `entries` before it reads.
    pub(crate) fn all(
        entries: impl Deref<Target = Entries>,
        log: &str,
        (source, start): (&Source, u64),
        offsets: &Range<u64>,
    ) -> Vec<Self> {
        let status = |(name, position): (String, u64)| {
            let has_missed = entries.get(&key::missed_delete(&key::consumer(log, &name))).is_some();
            Self {
                name,
                position,
                end_offset: offsets.end,
                lag: 0,
                has_lost_records: has_missed || position < offsets.start,
            }
        };
        let all: Vec<_> = consumers(&entries, log, start).into_iter().map(status).collect();
        drop(entries);
        all.into_iter()
            .map(|it| Self { lag: lag(source.clone(), it.position, offsets.clone()), ..it })
            .collect()
    }
}

impl LogStatus {
    /// Reads one local batch per consumer, and sends no request to a bucket.
    pub(super) fn new(log: &OpenLog) -> Self {
        let (start, (blocked_writers, blocked_for)) = (log.start_offset(), log.usage.blocked());
        let (source, offsets) =
            (Source::Raw(log.raw.clone()), start..from_offset(log.raw.last_stable_offset()));
        Self {
            name: log.name().to_owned(),
            size_bytes: log.raw.size_bytes(),
            blocked_writers,
            blocked_for,
            dropped_records: log.usage.dropped.load(Ordering::Relaxed),
            unconfirmed_start: log.unconfirmed_start(),
            consumers: ConsumerStatus::all(
                log.disk.state.entries(),
                log.name(),
                (&source, start),
                &offsets,
            ),
        }
    }

    /// Returns the status of the deferred logs that need not be read, and the names of the others.
    pub(super) fn of_deferred(logs: &Registry, store: &Path) -> (Vec<Self>, Vec<String>) {
        let (mut known, mut others) = (Vec::new(), Vec::new());
        for name in logs.deferred_names() {
            let log = logs
                .disk
                .idle_list
                .unchanged(&name, &store.join(TopicPartition::new(&name, 0).to_string()));
            let (blocked_writers, blocked_for, dropped_records, consumers) = Default::default();
            match log.filter(|it| {
                it.segment_count == 1 && slowest(&logs.disk.state.entries(), &name).is_none()
            }) {
                Some(DeferredLog { size_bytes, .. }) => known.push(Self {
                    name,
                    size_bytes,
                    blocked_writers,
                    blocked_for,
                    dropped_records,
                    unconfirmed_start: None,
                    consumers,
                }),
                None => others.push(name),
            }
        }
        (known, others)
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let Self { name, blocked_writers: count, blocked_for: time, .. } = self;
        let full = (*time >= LONG_WAIT).then(|| {
            format!(
                "log `{name}` has been full for {time:.0?}; blocked writers: {count}; let its \
                 consumers catch up, trim it, or raise `max_bytes`"
            )
        });
        let lost = self.consumers.iter().filter(|it| it.has_lost_records).map(move |it| {
            format!("log `{name}`: consumer `{}` has lost records; seek to the start offset, or delete it", it.name)
        });
        let start = self.unconfirmed_start.map(|offset| {
            format!(
                "log `{name}`: nothing confirms start offset {offset} in its checkpoint; call \
                 `Log::trim` with the start that the log should have, or with 0 to keep it all"
            )
        });
        full.into_iter().chain(lost).chain(start)
    }
}
