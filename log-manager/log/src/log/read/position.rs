//! Offsets with their physical positions.

use alluvium_record_format::{Offset, Position};

/// An offset and, if known, its physical position.
///
/// Source: `LogOffsetMetadata` in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "LogOffsetMetadata")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LogPosition {
    /// The offset. If `place` is known, this is the base offset of the batch there.
    pub offset: Offset,
    /// The segment and byte position.
    pub place: Option<Place>,
}

/// A byte position in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Place {
    /// The base offset of the segment.
    pub segment_base: Offset,
    /// The position in the segment's `.log` file.
    pub position: Position,
}

impl LogPosition {
    /// Creates an offset with an unknown position.
    pub(crate) const fn offset_only(offset: Offset) -> Self {
        Self { offset, place: None }
    }

    /// Creates an offset with a known position.
    pub(crate) const fn at(offset: Offset, segment_base: Offset, position: Position) -> Self {
        Self { offset, place: Some(Place { segment_base, position }) }
    }
}
