//! Finds the idle logs that are due without visiting the others.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_record_format::Timestamp;

pub(crate) const NEVER: i64 = i64::MAX;

/// The times at which idle logs next need work, in milliseconds since the Unix epoch.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    by_time: BTreeSet<(i64, String)>,
    by_name: BTreeMap<String, i64>,
}

impl Deadlines {
    pub(crate) fn set(&mut self, name: &str, due_ms: i64) {
        if let Some((name, old)) = self.by_name.remove_entry(name) {
            self.by_time.remove(&(old, name));
        }
        if due_ms != NEVER {
            self.by_name.insert(name.into(), due_ms);
            self.by_time.insert((due_ms, name.into()));
        }
    }

    /// Like [`set`](Self::set), but keeps an earlier deadline.
    #[cfg(feature = "tiered")]
    pub(crate) fn advance(&mut self, name: &str, due_ms: i64) {
        self.set(name, self.by_name.get(name).map_or(due_ms, |old| due_ms.min(*old)));
    }

    /// Returns the names whose deadlines have passed.
    pub(crate) fn due(&self, now: Timestamp) -> Vec<String> {
        let now = (now.get(), String::new());
        self.by_time.range(..now).map(|it| it.1.clone()).collect()
    }
}
