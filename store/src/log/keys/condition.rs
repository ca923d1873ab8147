//! The condition that a key's last record is the expected one.

use parking_lot::Mutex;

use super::effort::Effort;
use super::search::{Found, Search};
use crate::log::OpenLog;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::stored_record::Text;

/// An error shows at most this much of a key.
const SHOWN_KEY_BYTES: usize = 100;
/// How often a slow search is continued, because the log has grown meanwhile.
const MAX_CATCH_UPS: usize = 3;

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
    pub(crate) fn check_early(&self, log: &OpenLog) -> Result<()> {
        match self.prepare(log)? {
            last if last.map(|it| it.offset) > self.expected => self.compare(log, last),
            // An earlier write can still change the result.
            _ => Ok(()),
        }
    }

    /// Searches until a check has little left to read. Returns the last record, if it is decided.
    pub(crate) fn prepare(&self, log: &OpenLog) -> Result<Option<Last>> {
        match self.last(log, &|| Ok(settled_end(log)), MAX_CATCH_UPS) {
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(None),
            last => last,
        }
    }

    /// Prepares the condition if a quick search can, and returns whether it did.
    pub(crate) fn try_prepare(&self, log: &OpenLog) -> bool {
        self.search(log, &|| Ok(settled_end(log)), Effort::quick()).is_ok()
    }

    /// Checks the condition. The caller holds the log's gate exclusively, and its condition lock.
    pub(crate) fn check(&self, log: &OpenLog) -> Result<()> {
        self.compare(log, self.last(log, &|| Ok(log.visibility.end(&log.raw)), 0)?)
    }

    /// Fails unless `last` is the expected record. Later reads then include it.
    pub(crate) fn compare(&self, log: &OpenLog, last: Option<Last>) -> Result<()> {
        let (offset, is_live) = (last.map(|it| it.offset), last.is_some_and(|it| !it.is_tombstone));
        if self.expected == offset || (self.expected.is_none() && !is_live) {
            return Ok(());
        }
        let describe = |kind: &str, offset: Option<u64>| {
            offset.map_or_else(|| "no record".into(), |it| format!("a {kind} at offset {it}"))
        };
        let key = Text(Some(&self.key[..self.key.len().min(SHOWN_KEY_BYTES)]));
        let (name, expected) = (log.name(), describe("record", self.expected));
        let actual = describe(if is_live { "record" } else { "tombstone" }, offset);
        let message = format!("key {key:?} of log `{name}`: expected {expected}, found {actual}");
        Err(match offset {
            Some(offset) => Error::conflict(message, log.visibility.reveal(offset + 1) - 1),
            None => Error::new(ErrorKind::Conflict, message),
        })
    }

    /// Prefers a quick search, which leaves sealing and eviction to other threads.
    fn last(
        &self,
        log: &OpenLog,
        end: &dyn Fn() -> Result<u64>,
        catch_ups: usize,
    ) -> Result<Option<Last>> {
        self.search(log, end, Effort::quick()).or_else(|_| {
            let last = self.search(log, end, Effort::default())?;
            catch_ups.checked_sub(1).map_or(Ok(last), |left| self.last(log, end, left))
        })
    }

    fn search(
        &self,
        log: &OpenLog,
        end: &dyn Fn() -> Result<u64>,
        effort: Effort,
    ) -> Result<Option<Last>> {
        let (search, mut known) = (Search::within(log, &self.key, effort), self.known.lock());
        loop {
            let earlier = *known;
            let Found { value, start, end, epoch, list_id } =
                search.newest(earlier.map(|it| it.end), end)?;
            // Compaction can remove a newer record together with its tombstone, once it is sealed.
            let may_be_compacted = |it: Found<_>| {
                it.list_id != list_id
                    && log.raw.config().cleanup_policy().compacts()
                    && log.view().parts.last().is_none_or(|active| it.end < active.base)
            };
            if earlier.is_none_or(|it| it.epoch == epoch && !may_be_compacted(it)) {
                let newer =
                    value.map(|it| Last { offset: it.offset, is_tombstone: it.value.is_none() });
                let value = newer.or_else(|| earlier?.value).filter(|it| it.offset >= start);
                *known = Some(Found { value, start, end, epoch, list_id });
                return Ok(value);
            }
            *known = None;
        }
    }
}

/// Returns the end offset after a running atomic write.
fn settled_end(log: &OpenLog) -> u64 {
    log.visibility.await_atomic_write();
    log.visibility.end(&log.raw)
}
