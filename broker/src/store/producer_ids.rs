//! Allocation of unique producer IDs.

use std::path::{Path, PathBuf};

use alluvium_log_manager::Clock;
use alluvium_recovery::{FileError, Properties, replace_file};
use alluvium_segment::{Io, files};
use parking_lot::Mutex;

/// Allocates IDs in blocks. A block's end is persisted before any of its IDs is used.
#[derive(Debug)]
pub(crate) struct ProducerIds {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    next: i64,
    block_end: i64,
}

impl ProducerIds {
    /// Resumes after the last persisted block. Without one, starts at the current time in
    /// milliseconds, which is above any ID that Kafka allocated for this directory.
    pub(crate) fn open(data_dir: &Path, clock: &dyn Clock) -> Result<Self, FileError> {
        let path = data_dir.join(files::PRODUCER_IDS);
        let known = Properties::read_optional(&Io::new(), &path)?.unwrap_or_default();
        let next = known.value(KEY).and_then(|text| text.parse().ok());
        let next = next.unwrap_or_else(|| clock.now().get().max(0));
        Ok(Self { path, state: Mutex::new(State { next, block_end: next }) })
    }

    /// Allocates the next ID.
    pub(crate) fn allocate(&self) -> Result<i64, FileError> {
        let mut state = self.state.lock();
        if state.next >= state.block_end {
            let end = state.next.saturating_add(BLOCK);
            let mut properties = Properties::new();
            properties.set(KEY, end.to_string());
            replace_file(&Io::new(), &self.path, properties.to_text().as_bytes())?;
            state.block_end = end;
        }
        let id = state.next;
        state.next = id.saturating_add(1);
        Ok(id)
    }
}

const KEY: &str = "next";
const BLOCK: i64 = 1000;

#[cfg(test)]
mod tests {
    use alluvium_log_manager::ManualClock;
    use alluvium_record_format::Timestamp;

    use super::*;

    #[test]
    fn ids_are_not_reused_after_a_crash() {
        let disk = tempfile::tempdir().unwrap();
        let clock = ManualClock::new(Timestamp::new(5_000));
        let first = ProducerIds::open(disk.path(), &clock).unwrap();
        assert_eq!((first.allocate().unwrap(), first.allocate().unwrap()), (5_000, 5_001));
        drop(first);
        clock.set(Timestamp::new(0));
        let second = ProducerIds::open(disk.path(), &clock).unwrap();
        assert_eq!(second.allocate().unwrap(), 6_000);
    }
}
