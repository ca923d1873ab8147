//! Finds the records of one key, newest first. Scans the offsets that no index covers.

use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;

use alluvium_key_index::{Hit, KeyHash};
use alluvium_log_manager::Isolation;

use super::effort::Effort;
use super::indexes::View;
use super::part::{Context, Extent, Part};
use crate::disk::partition::start_offset;
use crate::log::OpenLog;
use crate::log::cursor::Cursor;
use crate::log::cursor::scan::Scan;
use crate::log::point_read::with_reader;
use crate::values::error::{Error, ErrorKind, Result};
use crate::values::stored_record::StoredRecord;
use crate::values::units::{committed, from_offset};

/// How often a search is repeated because its segments were deleted or replaced meanwhile.
const MAX_ATTEMPTS: usize = 1000;
/// The hits of the first lookup in a segment. Each further one takes this many times as many.
const FIRST_HITS: usize = 16;
/// A batch with more bytes of one key is scanned in windows.
const MAX_MATCHED_BYTES: usize = 32 << 20;
/// The effort of scanning one offset.
const OFFSET_BYTES: u64 = 128;

pub(crate) struct Search<'a> {
    log: &'a OpenLog,
    key: &'a [u8],
    hash: KeyHash,
    effort: Effort,
}

/// The result of a search, and the state of the log for which it holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found<T> {
    pub(crate) value: T,
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) epoch: u64,
    pub(crate) list_id: u64,
}

/// The reason that one attempt ends early.
enum Stop {
    Satisfied,
    /// A segment was deleted or replaced before it was read.
    Overtaken,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

type Step = std::result::Result<(), Stop>;
type Visit<'a> = &'a mut dyn FnMut(StoredRecord) -> Step;

impl<'a> Search<'a> {
    pub(crate) fn new(log: &'a OpenLog, key: &'a [u8]) -> Self {
        Self::within(log, key, Effort::default())
    }

    /// Creates a search that fails if it needs more than `effort`.
    pub(super) fn within(log: &'a OpenLog, key: &'a [u8], effort: Effort) -> Self {
        log.keys.note_use();
        Self { log, key, hash: KeyHash::of(key), effort }
    }

    /// Returns the newest record, which may be a tombstone. See [`fold`](Self::fold).
    pub(crate) fn newest(
        &self,
        from: Option<u64>,
        end: &dyn Fn() -> Result<u64>,
    ) -> Result<Found<Option<StoredRecord>>> {
        self.fold(from, end, |found: &mut Option<_>, record| {
            *found = Some(record);
            false
        })
    }

    /// Passes the records between `from` and `end` to `add`, as long as it returns `true`.
    ///
    /// If `end` is past the readable end, returns `Conflict` at a record of an open transaction.
    pub(crate) fn fold<T: Default>(
        &self,
        mut from: Option<u64>,
        end: &dyn Fn() -> Result<u64>,
        mut add: impl FnMut(&mut T, StoredRecord) -> bool,
    ) -> Result<Found<T>> {
        let (requested, mut last_epoch) = (from, None);
        for _ in 0..MAX_ATTEMPTS {
            self.log.raw.hosting().check_open()?;
            self.log.settle()?;
            let (view, start, end) = (self.log.view(), start_offset(&self.log.raw), end()?);
            // The segments and both bounds must be those of one instant.
            if !self.log.is_current(&view) || start != start_offset(&self.log.raw) {
                continue;
            }

            let (View { epoch, list_id, .. }, mut value, mut is_empty) =
                (&*view, T::default(), true);
            if last_epoch.replace(*epoch) != Some(*epoch) {
                from = requested;
            }
            let first = from.unwrap_or(0).max(start);
            let searched = self.search(&view, first..end, &mut |record| {
                is_empty = false;
                add(&mut value, record).then_some(()).ok_or(Stop::Satisfied)
            });
            if !self.effort.is_quick() {
                self.log.keys.budget.enforce();
            }
            match searched {
                _ if self.log.history.epoch() != *epoch => {}
                Ok(()) | Err(Stop::Satisfied) => {
                    return Ok(Found { value, start, end, epoch: *epoch, list_id: *list_id });
                }
                Err(Stop::Failed(error))
                    if error.kind() != ErrorKind::OutOfRange
                        || start_offset(&self.log.raw) <= first =>
                {
                    return Err(error);
                }
                // A scan has met the rising start offset, so only the new records are left.
                Err(Stop::Failed(_)) if is_empty => from = Some(end),
                Err(_) => {}
            }
        }
        let message = format!(
            "log `{}` kept changing during a read by key; repeat the call",
            self.log.name()
        );
        Err(Error::new(ErrorKind::OutOfRange, message))
    }

    fn search(&self, view: &View, range: Range<u64>, visit: Visit<'_>) -> Step {
        let context = Context { log: self.log, epoch: view.epoch, effort: &self.effort };
        let (parts, active) = (&view.parts[..], view.parts.len() - 1);
        let excluded = if range.start < parts[active].base {
            view.summary.excluded(parts, self.hash)
        } else {
            0..active
        };
        for index in (0..excluded.start).chain(excluded.end..parts.len()).rev() {
            let (part, next) = (&parts[index], parts.get(index + 1).map(|it| it.base));
            let end = next.map_or(range.end, |it| it.min(range.end));
            if end <= range.start {
                return Ok(());
            }
            if part.base < end && part.filter().is_none_or(|it| it.may_contain(self.hash)) {
                let extent = next.map_or(Extent::Active(end), Extent::Sealed);
                self.search_part(context, part, extent, range.start.max(part.base)..end, visit)?;
            }
        }
        if excluded.is_empty() && view.summary.count_search(parts) {
            self.log.touch();
        }
        // These offsets are lost, or their catalog is not loaded.
        self.scan(range.start..range.end.min(parts[0].base), visit).map(drop)
    }

    fn search_part(
        &self,
        context: Context<'_>,
        part: &Part,
        extent: Extent,
        range: Range<u64>,
        visit: Visit<'_>,
    ) -> Step {
        // Everything from `end` on has been searched.
        let (Range { start, mut end }, mut count, mut last_read) = (range, FIRST_HITS, None);
        while let Some((indexed, hits)) = part.lookup(context, extent, self.hash, count) {
            if indexed < end.min(part.empty_from.load(Ordering::Relaxed)) {
                let is_empty = self.scan_part(part, indexed.max(start)..end, visit)?;
                let is_whole =
                    start <= indexed && matches!(extent, Extent::Sealed(next) if next == end);
                if is_empty && is_whole {
                    part.empty_from.fetch_min(indexed, Ordering::Relaxed);
                }
                end = indexed;
            }
            for hit in hits.iter().filter(|it| last_read.is_none_or(|last| it.position < last)) {
                let last = from_offset(hit.last_offset);
                if last < start {
                    return Ok(());
                }
                end = end.min(last + 1);
                let Some(records) = self.read(part, *hit, start..end) else {
                    return self.scan_part(part, start..end, visit).map(drop);
                };
                let first = records.first().map_or(end, |it| it.offset);
                if hit.is_committed {
                    records.into_iter().rev().try_for_each(&mut *visit)?;
                } else {
                    self.scan_part(part, first..end, visit)?;
                }
                end = first;
            }
            if hits.len() < count {
                return Ok(());
            }
            last_read = hits.last().map(|it| it.position).into_iter().chain(last_read).min();
            count = count.saturating_mul(FIRST_HITS);
        }
        self.scan_part(part, start..end, visit).map(drop)
    }

    /// Returns the key's records in the batch of `hit`, oldest first.
    fn read(&self, part: &Part, hit: Hit, range: Range<u64>) -> Option<Vec<StoredRecord>> {
        if part.origin.is_remote() && self.effort.is_quick() {
            return None;
        }
        let (file, mut records, mut bytes) = (part.origin.batches()?, Vec::new(), 0);
        let read = with_reader(|reader| {
            reader.find(&*file, hit, self.key, |record| {
                if bytes <= MAX_MATCHED_BYTES && range.contains(&from_offset(record.offset())) {
                    let record = StoredRecord::copy_of(record);
                    bytes += record.memory_bytes();
                    records.push(record);
                }
            })
        });
        (read.is_ok() && bytes <= MAX_MATCHED_BYTES).then_some(records)
    }

    /// Like [`scan`](Self::scan), which reads the current segments and not those of the view.
    #[cold]
    fn scan_part(
        &self,
        part: &Part,
        range: Range<u64>,
        visit: Visit<'_>,
    ) -> std::result::Result<bool, Stop> {
        let check_current = || {
            let view = self.log.view();
            let current = view.parts.get(view.parts.partition_point(|it| it.base < part.base));
            current.filter(|it| it.origin == part.origin).map(drop).ok_or(Stop::Overtaken)
        };
        check_current()?;
        let scanned = self.scan(range, visit);
        check_current().and(scanned)
    }

    /// Reads `range` backwards. Returns whether it is known to have no record of any key.
    fn scan(&self, range: Range<u64>, visit: Visit<'_>) -> std::result::Result<bool, Stop> {
        if range.is_empty() {
            return Ok(true);
        }
        let is_remote = range.start < from_offset(self.log.raw.local_log_start_offset());
        let offsets = if is_remote { u64::MAX } else { range.end - range.start };
        self.spend(offsets.saturating_mul(OFFSET_BYTES))?;
        let source = self.log.source();
        let end = self.decided_until(range.clone())?;
        let mut is_empty = end == range.end;
        for record in Scan::new(Cursor::new(source, Some(range.start), Some(end))).rev() {
            let record = record?;
            self.spend(record.value.as_ref().map_or(0, |it| it.len() as u64))?;
            is_empty = false;
            if record.key.as_deref() == Some(self.key) {
                visit(record)?;
            }
        }
        Ok(is_empty)
    }

    fn spend(&self, bytes: u64) -> Result<()> {
        let exceeded = || Error::new(ErrorKind::Storage, "the quick search has reached its limit");
        self.effort.spend(bytes).ok_or_else(exceeded)
    }

    /// Returns the readable end of `range`. Fails if an open transaction hides the key after it.
    fn decided_until(&self, range: Range<u64>) -> Result<u64> {
        let stable =
            || from_offset(self.log.raw.last_stable_offset()).clamp(range.start, range.end);
        if stable() < range.end {
            self.log.publish(self.log.visibility.end(&self.log.raw))?;
        }
        if stable() < range.end {
            self.log.raw.hosting().index_aborts()?;
        }
        let hidden = stable()..range.end;
        let mut reader = self.log.raw.reader(committed(&hidden).isolation(Isolation::LogEnd));
        let found = reader.visit(|it| {
            if it.key == Some(self.key) {
                ControlFlow::Break(it.offset)
            } else {
                ControlFlow::Continue(())
            }
        })?;
        found.map(from_offset).map_or(Ok(hidden.start), |offset| {
            let name = self.log.name();
            let message = format!(
                "an open transaction in log `{name}` hides the key's record at offset {offset}"
            );
            Err(Error::conflict(message, offset))
        })
    }
}
