//! The arguments and the result of an append.

use alluvium_record_format::{LeaderEpoch, Offset, Timestamp};
use alluvium_recovery as recovery;
use alluvium_recovery::{AppendRequest, VerificationGuard};
use alluvium_validation::AppendOrigin;

use crate::log::Shared;

/// The leader epoch and origin of a leader append.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct LeaderRequest {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) origin: AppendOrigin,
    transaction_version: Option<i16>,
    verification_guard: Option<VerificationGuard>,
    pub(super) ignores_partial_batch: bool,
    pub(super) searches_retries: bool,
    /// Whether the log's latest epoch replaces `leader_epoch`.
    pub(super) continues_epoch: bool,
}

impl LeaderRequest {
    /// Creates a request for a client append in `leader_epoch`.
    pub const fn new(leader_epoch: LeaderEpoch) -> Self {
        Self {
            leader_epoch,
            origin: AppendOrigin::Client,
            transaction_version: None,
            verification_guard: None,
            ignores_partial_batch: false,
            searches_retries: true,
            continues_epoch: false,
        }
    }

    /// Creates a request in the epoch that is the latest at the time of the write.
    pub(super) const fn in_latest_epoch() -> Self {
        Self { continues_epoch: true, ..Self::new(LeaderEpoch::new(0)) }
    }

    /// Marks the append as a coordinator's, using the given transaction protocol version.
    pub const fn coordinator(mut self, transaction_version: i16) -> Self {
        self.origin = AppendOrigin::Coordinator;
        self.transaction_version = Some(transaction_version);
        self
    }

    /// Ignores bytes after the last complete batch, as Kafka does. By default they fail the append.
    pub const fn ignore_partial_batch(mut self) -> Self {
        self.ignores_partial_batch = true;
        self
    }

    /// Recognizes a retry only from the producer state, as Kafka does. After a restart, that covers
    /// one batch instead of five. By default the log searches its segments for the others.
    pub const fn without_retry_search(mut self) -> Self {
        self.searches_retries = false;
        self
    }

    /// Sets the guard returned by [`Log::start_verification`](crate::Log::start_verification).
    pub const fn verification_guard(mut self, guard: VerificationGuard) -> Self {
        self.verification_guard = Some(guard);
        self
    }

    pub(super) fn producers(&self) -> AppendRequest {
        let request = AppendRequest::new(self.origin).with_guard(self.verification_guard);
        self.transaction_version.map_or(request, |it| request.with_transaction_version(it))
    }
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "LogAppendInfo")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Appended {
    /// The offset of the first record, or `None` if nothing was appended.
    pub first_offset: Option<Offset>,
    /// The offset of the last record, or `None` if nothing was appended.
    pub last_offset: Option<Offset>,
    /// The largest record timestamp.
    pub max_timestamp: Option<Timestamp>,
    /// The timestamp assigned under `LogAppendTime`. For a duplicate, the original's timestamp.
    pub log_append_time: Option<Timestamp>,
    /// Whether this was a retry of an earlier append, in which case nothing was written.
    pub is_duplicate: bool,
    /// The offset below which everything was durable when the append returned.
    pub durable_offset: Offset,
}

impl Appended {
    /// Returns the original offsets for a duplicate append.
    pub(super) fn duplicate_of(self, first: &recovery::BatchMetadata) -> Self {
        Self {
            first_offset: Some(first.first_offset()),
            last_offset: Some(first.last_offset),
            log_append_time: Some(first.timestamp),
            is_duplicate: true,
            ..self
        }
    }

    /// Returns the result of this append and the `later` one together.
    pub(super) fn followed_by(self, later: Self) -> Self {
        Self {
            first_offset: self.first_offset.or(later.first_offset),
            last_offset: later.last_offset.or(self.last_offset),
            max_timestamp: self.max_timestamp.max(later.max_timestamp),
            ..later
        }
    }

    /// Returns the result for input without a complete batch.
    pub(super) fn nothing(shared: &Shared) -> Self {
        Self {
            first_offset: None,
            last_offset: None,
            max_timestamp: None,
            log_append_time: None,
            is_duplicate: false,
            durable_offset: shared.flusher.commits().durable(),
        }
    }
}
