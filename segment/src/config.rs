//! Segment configuration.

/// The configuration of a segment. A log may use a different one after each roll.
///
/// # Examples
///
/// ```
/// let config = alluvium_segment::SegmentConfig::new().index_interval_bytes(1024);
/// assert_eq!(config.max_index_bytes, 10 * 1024 * 1024);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct SegmentConfig {
    /// Bytes between index entries: `index.interval.bytes`, default 4096.
    pub index_interval_bytes: u32,
    /// The size to which each index can grow: `segment.index.bytes`, default 10 MiB.
    pub max_index_bytes: u32,
    /// The zero-filled length of an active log file: `segment.bytes` if `preallocate` is set.
    /// Default `None`.
    pub preallocate_bytes: Option<u32>,
}

impl SegmentConfig {
    /// Returns Kafka's defaults.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            index_interval_bytes: 4096,
            max_index_bytes: 10 * 1024 * 1024,
            preallocate_bytes: None,
        }
    }

    /// Sets `index.interval.bytes`. With 0, every batch but the first gets an entry.
    #[must_use]
    pub const fn index_interval_bytes(self, bytes: u32) -> Self {
        Self { index_interval_bytes: bytes, ..self }
    }

    /// Sets `segment.index.bytes`. Values below 12, the size of a time index entry, are raised.
    #[must_use]
    pub const fn max_index_bytes(self, bytes: u32) -> Self {
        let max_index_bytes = if bytes < 12 { 12 } else { bytes };
        Self { max_index_bytes, ..self }
    }

    /// Sets the length of active log files.
    #[must_use]
    pub const fn preallocate_bytes(self, bytes: Option<u32>) -> Self {
        Self { preallocate_bytes: bytes, ..self }
    }
}

impl Default for SegmentConfig {
    fn default() -> Self {
        Self::new()
    }
}
