//! The part of the health report about one log's writers and consumers.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use alluvium_log_manager::{DeferredLog, Log as RawLog};
use alluvium_recovery::TopicPartition;

use crate::consumer::{consumers, lag, slowest};
use crate::cursor::Source;
use crate::log::{LogState, start_offset};
use crate::maintenance::Core;
use crate::units::from_offset;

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
}

impl ConsumerStatus {
    pub(crate) fn new((name, position): (String, u64), log: Source, offsets: Range<u64>) -> Self {
        Self { name, position, end_offset: offsets.end, lag: lag(log, position, offsets) }
    }
}

impl LogStatus {
    /// Reads one local batch per consumer, and sends no request to a bucket.
    pub(super) fn new(core: &Core, log: &RawLog, state: &LogState) -> Self {
        let (start, (blocked_writers, blocked_for)) = (start_offset(log), state.usage.blocked());
        let positions = consumers(&core.state.entries(), state.name(), start);
        let end = from_offset(log.last_stable_offset());
        let status = |it| ConsumerStatus::new(it, Source::Raw(log.clone()), start..end);
        Self {
            name: state.name().to_owned(),
            size_bytes: log.size_bytes(),
            blocked_writers,
            blocked_for,
            dropped_records: state.usage.dropped.load(Ordering::Relaxed),
            consumers: positions.into_iter().map(status).collect(),
        }
    }

    /// Returns the status of the deferred logs that need not be read, and the names of the others.
    pub(super) fn of_deferred(core: &Core, store: &Path) -> (Vec<Self>, Vec<String>) {
        let (mut known, mut others) = (Vec::new(), Vec::new());
        for name in core.deferred_names() {
            let log = core
                .idle_list
                .unchanged(&name, &store.join(TopicPartition::new(&name, 0).to_string()));
            let (blocked_writers, blocked_for, dropped_records, consumers) = Default::default();
            match log.filter(|it| {
                it.segment_count == 1 && slowest(&core.state.entries(), &name).is_none()
            }) {
                Some(DeferredLog { size_bytes, .. }) => known.push(Self {
                    name,
                    size_bytes,
                    blocked_writers,
                    blocked_for,
                    dropped_records,
                    consumers,
                }),
                None => others.push(name),
            }
        }
        (known, others)
    }

    pub(super) fn problem(&self) -> Option<String> {
        let Self { name, blocked_writers: count, blocked_for: time, .. } = self;
        (*time >= LONG_WAIT)
            .then(|| format!("log `{name}` has been full for {time:.0?}; blocked writers: {count}"))
    }
}
