//! The limits that Kafka's topic config cannot express: queue deletion and the size cap.

/// What an append does when its log has reached [`Config::max_bytes`](crate::Config::max_bytes).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum WhenFull {
    /// Waits until a trim, retention or the consumers of a queue have freed a segment.
    Wait,
    /// Fails with [`ErrorKind::Full`](crate::ErrorKind::Full) and writes nothing.
    Fail,
    /// Deletes the oldest segment, even if a consumer has not read it. Also does so if the disk
    /// is full before the cap is reached.
    DropOldest,
}

impl WhenFull {
    pub(crate) const NAMES: [(Self, &'static str); 3] =
        [(Self::Wait, "wait"), (Self::Fail, "fail"), (Self::DropOldest, "drop")];
}

/// The limits of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) is_queue: bool,
    pub(crate) cap: Option<(u64, WhenFull)>,
}
