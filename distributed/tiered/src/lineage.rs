//! Selects the remote segments that belong to one leader epoch history.

use std::cmp::Reverse;
use std::sync::Arc;

use alluvium_record_format::Offset;
use alluvium_recovery::EpochEntry;

use crate::segment::epoch_at;
use crate::{RemoteSegment, SegmentState};

/// The valid prefix of a remote segment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Span {
    /// The segment.
    pub segment: Arc<RemoteSegment>,
    /// The offset after the prefix. It is inside the segment after an unclean leader election.
    pub end: Offset,
}

/// The readable remote segments of a log, in offset order.
///
/// Replicas roll at different offsets, so neighbours can overlap. No span contains another.
#[derive(Clone, Debug, Default)]
pub struct Lineage(Vec<Span>);

impl Lineage {
    /// Selects the finished segments that reach `log_start` and agree with `epochs`, if given.
    pub fn new(
        segments: impl IntoIterator<Item = Arc<RemoteSegment>>,
        epochs: Option<&[EpochEntry]>,
        log_start: Offset,
    ) -> Self {
        let mut spans = Vec::new();
        for segment in segments.into_iter().filter(|it| it.state == SegmentState::CopyFinished) {
            let from = segment.key.start_offset.max(log_start);
            let diverged = epochs.and_then(|history| divergence(&segment, history, from));
            let end = diverged.unwrap_or(segment.next_offset());
            if end > from {
                spans.push(Span { segment, end });
            }
        }
        spans.sort_by_key(|it| {
            (it.segment.key.start_offset, Reverse((it.end, it.segment.event_timestamp)))
        });
        spans.dedup_by(|next, kept| next.end <= kept.end);
        Self(spans)
    }

    /// Returns all spans.
    #[must_use]
    pub fn spans(&self) -> &[Span] {
        &self.0
    }

    /// Returns the span that contains `offset` and all later ones, or nothing if none contains it.
    #[must_use]
    pub fn spans_from(&self, offset: Offset) -> &[Span] {
        let rest = &self.0[self.0.partition_point(|span| span.end <= offset)..];
        if rest.first().is_some_and(|it| it.segment.key.start_offset <= offset) {
            rest
        } else {
            &[]
        }
    }

    /// Returns the first offset at or after `offset` that no span contains.
    #[must_use]
    pub fn covered_until(&self, mut offset: Offset) -> Offset {
        while let Some(span) = self.spans_from(offset).first() {
            offset = span.end;
        }
        offset
    }
}

/// Returns the first offset at or after `from` whose epoch differs from the history's.
fn divergence(segment: &RemoteSegment, history: &[EpochEntry], from: Offset) -> Option<Offset> {
    let later = &history[history.partition_point(|entry| entry.start_offset <= from)..];
    let within = later.iter().take_while(|entry| entry.start_offset <= segment.end_offset);
    let changes = within.chain(&segment.epochs).map(|entry| entry.start_offset).chain([from]);
    changes
        .filter(|offset| (from..=segment.end_offset).contains(offset))
        .filter(|&offset| epoch_at(history, offset) != epoch_at(&segment.epochs, offset))
        .min()
}
