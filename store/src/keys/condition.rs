//! The condition that a key's last record is the expected one.

use alluvium_log_manager::Log as RawLog;
use parking_lot::Mutex;

use super::search::{Found, Search};
use crate::error::{Error, ErrorKind, Result};
use crate::log::LogState;
use crate::maintenance::Core;
use crate::stored_record::Text;

/// An error shows at most this much of a key.
const SHOWN_KEY_BYTES: usize = 100;

/// The last record of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Last {
    pub(crate) offset: u64,
    pub(crate) is_tombstone: bool,
}

#[derive(Debug)]
pub(crate) struct KeyCondition {
    pub(crate) key: Vec<u8>,
    expected: Option<u64>,
    /// The result of the previous search, so that the next one reads only the newer records.
    known: Mutex<Option<Found<Option<Last>>>>,
}

impl KeyCondition {
    pub(crate) fn new(key: &[u8], expected: Option<u64>) -> Self {
        Self { key: key.into(), expected, known: Mutex::default() }
    }

    /// Searches before the other writers are excluded, which can take long. Fails if the key is
    /// already past the expected record, so that the write neither waits for room nor deletes.
    pub(crate) fn check_early(&self, core: &Core, log: &RawLog, state: &LogState) -> Result<()> {
        let end = || {
            state.visibility.await_atomic_write();
            Ok(state.visibility.end(log))
        };
        match self.last(core, log, state, &end) {
            Ok(last) if last.map(|it| it.offset) > self.expected => self.compare(state, last),
            Err(error) if error.kind() != ErrorKind::Conflict => Err(error),
            // A missing marker or an earlier write can still change the result.
            _ => Ok(()),
        }
    }

    /// Checks the condition. The caller holds the log's gate exclusively, and its condition lock.
    pub(crate) fn check(&self, core: &Core, log: &RawLog, state: &LogState) -> Result<()> {
        self.compare(state, self.last(core, log, state, &|| Ok(state.visibility.end(log)))?)
    }

    /// Fails unless `last` is the expected record. Later reads then include it.
    pub(crate) fn compare(&self, state: &LogState, last: Option<Last>) -> Result<()> {
        let (offset, is_live) = (last.map(|it| it.offset), last.is_some_and(|it| !it.is_tombstone));
        if self.expected == offset || (self.expected.is_none() && !is_live) {
            return Ok(());
        }
        let describe = |kind: &str, offset: Option<u64>| {
            offset.map_or_else(|| "no record".into(), |it| format!("a {kind} at offset {it}"))
        };
        let key = Text(Some(&self.key[..self.key.len().min(SHOWN_KEY_BYTES)]));
        let (name, expected) = (state.name(), describe("record", self.expected));
        let actual = describe(if is_live { "record" } else { "tombstone" }, offset);
        let message = format!("key {key:?} of log `{name}`: expected {expected}, found {actual}");
        Err(match offset {
            Some(offset) => Error::conflict(message, state.visibility.reveal(offset + 1) - 1),
            None => Error::new(ErrorKind::Conflict, message),
        })
    }

    fn last(
        &self,
        core: &Core,
        log: &RawLog,
        state: &LogState,
        end: &dyn Fn() -> Result<u64>,
    ) -> Result<Option<Last>> {
        let (search, mut known) = (Search::new(core, log, state, &self.key), self.known.lock());
        loop {
            let earlier = known.take();
            let Found { value, start, end, epoch, list_id } =
                search.newest(earlier.map(|it| it.end), end)?;
            // Compaction can remove a newer record together with its tombstone.
            let may_be_compacted = |id| id != list_id && log.config().cleanup_policy().compacts();
            if earlier.is_none_or(|it| it.epoch == epoch && !may_be_compacted(it.list_id)) {
                let newer =
                    value.map(|it| Last { offset: it.offset, is_tombstone: it.value.is_none() });
                let value = newer.or_else(|| earlier?.value).filter(|it| it.offset >= start);
                *known = Some(Found { value, start, end, epoch, list_id });
                return Ok(value);
            }
        }
    }
}
