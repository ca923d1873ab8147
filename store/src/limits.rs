//! The limits that Kafka's topic config cannot express: queue deletion and the size cap.

use crate::state_log::{Change, Entries, key};

const QUEUE: &str = "queue";
const CAP: &str = "max.bytes";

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
    const NAMES: [(Self, &'static str); 3] =
        [(Self::Wait, "wait"), (Self::Fail, "fail"), (Self::DropOldest, "drop")];
}

/// The limits of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) is_queue: bool,
    pub(crate) cap: Option<(u64, WhenFull)>,
}

impl Limits {
    pub(crate) fn read(entries: &Entries, log: &str) -> Self {
        let cap = entries.get(&key::limit(log, CAP)).and_then(|value| {
            let (bytes, name) = str::from_utf8(value).ok()?.split_once(' ')?;
            let known = WhenFull::NAMES.into_iter().find(|it| it.1 == name);
            Some((bytes.parse().ok()?, known.map_or(WhenFull::Fail, |it| it.0)))
        });
        Self { is_queue: entries.get(&key::limit(log, QUEUE)).is_some(), cap }
    }

    /// Returns the changes that store these limits.
    pub(crate) fn changes(self, entries: &Entries, log: &str) -> Vec<Change> {
        let cap = self.cap.and_then(|(bytes, when_full)| {
            let (_, name) = WhenFull::NAMES.into_iter().find(|it| it.0 == when_full)?;
            Some(format!("{bytes} {name}").into_bytes())
        });
        let all = [(QUEUE, self.is_queue.then(|| b"true".to_vec())), (CAP, cap)];
        let all = all.into_iter().map(|(name, value)| (key::limit(log, name), value));
        all.filter(|(key, value)| entries.get(key) != value.as_deref()).collect()
    }
}
