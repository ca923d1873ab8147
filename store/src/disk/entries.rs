//! The table that the state log stores, and its keys.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::source::Source;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::limits::{Limits, WhenFull};

/// The key that marks a table which has lost entries. No log has an empty name.
pub(crate) const LOST: &str = "/lost";

/// A key and its new value, or `None` to remove it.
pub(crate) type Change = (String, Option<Vec<u8>>);

/// The latest value of each key.
#[derive(Debug, Default)]
pub(crate) struct Entries(pub(super) BTreeMap<String, Vec<u8>>);

impl Entries {
    /// Reads the log. Also returns whether it has lost records, which marks the table.
    pub(crate) fn read(source: &Source) -> Result<(Self, bool)> {
        let mut entries = Self::default();
        let has_loss = source.salvage(|record| {
            entries.apply((record.key_str().unwrap_or("").into(), record.value));
            true
        })?;
        if has_loss {
            entries.apply(set(LOST.into(), 1));
        }
        Ok((entries, has_loss))
    }

    /// Fails if entries have been lost, so that a position or a limit may be outdated or missing.
    pub(crate) fn check_complete(&self) -> Result<()> {
        let message = "the store's state log has lost records, so consumers and limits may be \
                       outdated or missing; check them, and call `Store::accept_lost_state`";
        self.get(LOST).map_or(Ok(()), |_| Err(Error::new(ErrorKind::Corrupt, message)))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.get(key).map(Vec::as_slice)
    }

    pub(crate) fn number(&self, key: &str) -> Option<u64> {
        parse(self.get(key)?)
    }

    /// Iterates over the entries whose key starts with `prefix`.
    pub(crate) fn under(&self, prefix: String) -> impl Iterator<Item = (&String, &[u8])> {
        let rest = self.0.range::<String, _>((Bound::Included(&prefix), Bound::Unbounded));
        rest.take_while(move |it| it.0.starts_with(&prefix)).map(|(key, it)| (key, it.as_slice()))
    }

    /// Like [`under`](Self::under), for offsets. An invalid value counts as 0.
    pub(crate) fn offsets(&self, prefix: String) -> impl Iterator<Item = (&String, u64)> {
        self.under(prefix).map(|(key, value)| (key, parse(value).unwrap_or(0)))
    }

    /// Returns the changes that remove the keys with `prefix`.
    pub(crate) fn removal(&self, prefix: String) -> Vec<Change> {
        self.under(prefix).map(|(key, _)| (key.clone(), None)).collect()
    }

    pub(crate) fn apply(&mut self, (key, value): Change) {
        match value {
            Some(value) => self.0.insert(key, value),
            None => self.0.remove(&key),
        };
    }
}

fn parse(value: &[u8]) -> Option<u64> {
    str::from_utf8(value).ok()?.parse().ok()
}

/// Returns the change that sets `key` to a number.
pub(crate) fn set(key: String, number: u64) -> Change {
    (key, Some(number.to_string().into_bytes()))
}

/// The keys of the table. Each starts with the name of its log and a slash.
pub(crate) mod key {
    pub(crate) fn all(log: &str) -> String {
        format!("{log}/")
    }

    pub(crate) fn log_of(key: &str) -> Option<&str> {
        key.split_once('/').map(|it| it.0).filter(|it| !it.is_empty())
    }

    /// Returns the prefix of all consumers if `name` is empty.
    pub(crate) fn consumer(log: &str, name: &str) -> String {
        format!("{log}/consumer/{name}")
    }

    /// Returns the key that marks the consumer with this key as having missed a tombstone.
    pub(crate) fn missed_delete(consumer: &str) -> String {
        consumer.replacen("/consumer/", "/lost/", 1)
    }

    /// Returns the prefix of all decisions if `producer` is empty.
    pub(crate) fn decision(log: &str, producer: impl std::fmt::Display) -> String {
        format!("{log}/commit/{producer}")
    }

    /// Returns the log and the producer of a decision.
    pub(crate) fn parse_decision(key: &str) -> Option<(&str, i64)> {
        let (log, rest) = key.split_once('/')?;
        Some((log, rest.strip_prefix("commit/")?.parse().ok()?))
    }

    /// Returns the key that holds the value of `key` until its atomic write is known to be durable.
    pub(crate) fn tentative(key: &str) -> String {
        format!("/commit/{key}")
    }

    /// Returns the prefix of all gaps if `start` is empty.
    pub(crate) fn gap(log: &str, start: impl std::fmt::Display) -> String {
        format!("{log}/gap/{start}")
    }

    pub(crate) fn limit(log: &str, name: &str) -> String {
        format!("{log}/limit/{name}")
    }

    pub(crate) fn kept_batch(log: &str) -> String {
        format!("{log}/truncation")
    }
}

const QUEUE: &str = "queue";

const CAP: &str = "max.bytes";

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
