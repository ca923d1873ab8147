//! Allocation of unique producer IDs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::tasks::{Clock, Disk, Lane};
use alluvium_record_format::crc32c;
use alluvium_recovery::{FileError, Properties, replace_file};
use alluvium_segment::{Io, files};
use parking_lot::Mutex;
use tokio::time::timeout;

/// Allocates IDs in blocks. A block's end is persisted before any of its IDs is used.
#[derive(Debug)]
pub(crate) struct ProducerIds {
    path: PathBuf,
    /// Never held during I/O.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    next: i64,
    block_end: i64,
}

impl ProducerIds {
    /// Resumes after the last persisted block. Without an intact one, starts at the current time in
    /// milliseconds or above, which exceeds any ID that was allocated for this directory.
    pub(crate) fn open(data_dir: &Path, clock: &dyn Clock) -> Result<Self, FileError> {
        let path = data_dir.join(files::PRODUCER_IDS);
        let known = Properties::read_optional(&Io::new(), &path)?.unwrap_or_default();
        let stored = known.value(KEY).and_then(|text| text.parse().ok());
        // Formats 1 to 8 have no checksum.
        let is_intact = |next: &i64| known.value(CHECKSUM).is_none_or(|it| *it == checksum(*next));
        // A reused ID would make the log drop a new producer's batches as duplicates.
        let next = stored
            .filter(is_intact)
            .unwrap_or_else(|| clock.now().get().max(stored.unwrap_or(0)).max(0));
        Ok(Self { path, state: Mutex::new(State { next, block_end: next }) })
    }

    /// Allocates the next ID. Reserves the next block early, so that it outlasts a stall of `disk`.
    pub(crate) async fn allocate(self: &Arc<Self>, disk: &Disk) -> Result<i64, FileError> {
        let reserve = || {
            let ids = Arc::clone(self);
            disk.run_in_order(Lane::Commit, Arc::as_ptr(self).addr(), move || ids.reserve())
        };
        loop {
            let Some((id, left)) = self.take() else {
                reserve().await?;
                continue;
            };
            if left == BLOCK / 2 {
                // A lasting error is reported at the end of the block.
                drop(timeout(EARLY_WAIT, reserve().uncancellable()).await);
            }
            return Ok(id);
        }
    }

    /// Returns a reserved ID, and the number that are left.
    fn take(&self) -> Option<(i64, i64)> {
        let mut state = self.state.lock();
        let id = Some(state.next).filter(|it| *it < state.block_end || *it == i64::MAX)?;
        state.next = id.saturating_add(1);
        Some((id, state.block_end - state.next))
    }

    /// Persists another block, unless most of one is left. Calls must not overlap.
    pub(crate) fn reserve(&self) -> Result<(), FileError> {
        let State { next, block_end } = *self.state.lock();
        if block_end - next <= BLOCK / 2 {
            let end = block_end.saturating_add(BLOCK);
            let mut properties = Properties::new();
            properties.set(KEY, end.to_string());
            properties.set(CHECKSUM, checksum(end));
            replace_file(&Io::new(), &self.path, properties.to_text().as_bytes())?;
            self.state.lock().block_end = end;
        }
        Ok(())
    }
}

fn checksum(next: i64) -> String {
    format!("{:08x}", crc32c(next.to_string().as_bytes()))
}

/// How long a request that already has its ID waits for the next block.
const EARLY_WAIT: Duration = Duration::from_millis(100);
const KEY: &str = "next";
const CHECKSUM: &str = "checksum";
const BLOCK: i64 = 1000;

#[cfg(test)]
mod tests {
    use alluvium_log_manager::tasks::ManualClock;
    use alluvium_record_format::Timestamp;

    use super::*;

    #[tokio::test]
    async fn ids_are_not_reused_after_a_crash() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), Disk::of(0));
        let clock = ManualClock::new(Timestamp::new(5_000));
        let open = || Arc::new(ProducerIds::open(dir.path(), &clock).unwrap());
        for expected in [5_000..5_002, 6_000..7_002, 8_000..8_001] {
            let ids = open();
            for id in expected {
                assert_eq!(ids.allocate(&disk).await.unwrap(), id);
            }
            clock.set(Timestamp::new(0));
        }
        let path = dir.path().join(files::PRODUCER_IDS);
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, text.replace("next=9000", "next=8000")).unwrap();
        clock.set(Timestamp::new(20_000));
        assert_eq!(open().allocate(&disk).await.unwrap(), 20_000);
    }
}
