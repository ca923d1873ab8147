//! Checks a segment and its indexes in one pass.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use alluvium_record_format::{
    Batch, BatchHeader, ControlRecord, CorruptKind, Corruption, Entry, LeaderEpoch, LegacyEntry,
    LegacyRecord, Offset, OffsetRange, TxnOutcome,
};
use alluvium_recovery::EpochEntry;
use alluvium_segment::{EntryHead, Resync};

use super::finding::{FindingKind, Findings};
use super::offset_index::OffsetIndexCheck;
use super::time_index::TimeIndexCheck;
use super::txn_index::TxnIndexCheck;
use crate::log_file::MAX_LOG_BYTES;
use crate::{LogFile, PayloadReader, RepairError, ScanStep, Scanner};

/// A segment to check. Missing indexes are `None`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SegmentJob {
    /// Whether the job comes from a directory listing rather than a file argument.
    pub(super) is_listed: bool,
    pub(super) base: Offset,
    pub(super) log: PathBuf,
    pub(super) index: Option<PathBuf>,
    pub(super) time_index: Option<PathBuf>,
    pub(super) txn_index: Option<PathBuf>,
    /// The base offset of the next segment.
    pub(super) next_base: Option<Offset>,
    /// Whether this is the partition's last segment.
    pub(super) is_active: bool,
    /// The entries of `leader-epoch-checkpoint`, if any.
    pub(super) epochs: Arc<[EpochEntry]>,
}

/// The totals of one segment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SegmentFacts {
    /// The offset after the last batch; the base offset of an empty segment.
    pub(super) end: Offset,
    /// The size of the `.log` file.
    pub(super) bytes: u64,
    pub(super) batches: u64,
    pub(super) records: u64,
}

/// The position of the record count in a batch.
const COUNT_AT: u64 = 57;

/// The position of the leader epoch in a batch.
const EPOCH_AT: u64 = 12;

/// Checks one segment.
pub(super) fn check(
    job: &SegmentJob,
    progress: &AtomicU64,
    findings: &mut Findings,
) -> Result<SegmentFacts, RepairError> {
    // A broker appends a batch before its index entries, so fix the index sizes first.
    let open = |path: &Option<PathBuf>| path.as_deref().map(LogFile::open).transpose();
    let (index, time_index) = (open(&job.index)?, open(&job.time_index)?);
    let txn_index = open(&job.txn_index)?;
    let log = LogFile::open(&job.log)?;
    if log.size_bytes() > MAX_LOG_BYTES {
        findings.add(
            FindingKind::SegmentSize,
            &job.log,
            None,
            format_args!("{} bytes", log.size_bytes()),
        );
    }
    let mut check = SegmentCheck {
        job,
        log: &log,
        facts: SegmentFacts { end: job.base, bytes: log.size_bytes(), ..SegmentFacts::default() },
        previous: None,
        epoch: None,
        payloads: PayloadReader::default(),
        index: index.as_ref().map(|file| OffsetIndexCheck::new(file, job.base)).transpose()?,
        time_index: time_index.as_ref().map(|f| TimeIndexCheck::new(f, job.base)).transpose()?,
        txn_index: TxnIndexCheck::new(txn_index.as_ref(), &job.log, job.base)?,
        findings,
    };
    check.walk(progress)?;
    if let Some(index) = check.index {
        index.finish(job.is_active, check.findings)?;
    }
    if let Some(time_index) = check.time_index {
        time_index.finish(job.is_active, check.findings)?;
    }
    check.txn_index.finish(check.findings)?;
    for file in [&index, &time_index, &txn_index].into_iter().flatten() {
        progress.fetch_add(file.size_bytes(), Ordering::Relaxed);
    }
    Ok(check.facts)
}

/// The state of one segment's check.
struct SegmentCheck<'a, 'f> {
    job: &'a SegmentJob,
    log: &'f LogFile,
    facts: SegmentFacts,
    /// The last offset of the previous batch.
    previous: Option<Offset>,
    /// The largest leader epoch so far.
    epoch: Option<LeaderEpoch>,
    payloads: PayloadReader,
    index: Option<OffsetIndexCheck<'f>>,
    time_index: Option<TimeIndexCheck<'f>>,
    txn_index: TxnIndexCheck<'f>,
    findings: &'a mut Findings,
}

/// The result of checking a batch's content.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Content {
    /// Whether the checksum matches, so that the header is reliable.
    pub(super) is_valid: bool,
    /// For a marker, how its transaction ended.
    pub(super) outcome: Option<TxnOutcome>,
    /// The offset of the first message in a magic 0 or 1 entry, whose header has only the last.
    first_message: Option<Offset>,
    /// The offset of the last record, if known. Compaction can leave it below the batch's last.
    last_record: Option<Offset>,
}

impl Content {
    /// Returns the lowest offset of the batch.
    pub(super) fn first_offset(self, head: &EntryHead) -> Offset {
        self.first_message.unwrap_or(head.base_offset)
    }

    /// Returns whether `offset` is the batch's last offset, or can be that of its last record.
    pub(super) fn may_end_at(self, head: &EntryHead, offset: Offset) -> bool {
        let is_inside = (head.base_offset..head.last_offset).contains(&offset);
        offset == head.last_offset || (is_inside && self.last_record.is_none_or(|it| it == offset))
    }
}

impl SegmentCheck<'_, '_> {
    fn walk(&mut self, progress: &AtomicU64) -> Result<(), RepairError> {
        let mut walk = Scanner::new(self.log, 0);
        let mut counted = 0;
        loop {
            match walk.step()? {
                ScanStep::Entry(head) => self.entry(&head, &mut walk)?,
                ScanStep::Corrupt { at, corruption, rest } => self.damage(at, corruption, rest),
                ScanStep::Tail { at, left, is_zero } => {
                    let kind = if is_zero { FindingKind::ZeroTail } else { FindingKind::TornTail };
                    self.add(
                        kind,
                        at,
                        format_args!("the last {left} bytes are an incomplete batch"),
                    );
                }
                ScanStep::End => return Ok(()),
            }
            progress.fetch_add(walk.position() - counted, Ordering::Relaxed);
            counted = walk.position();
        }
    }

    fn damage(&mut self, at: u64, corruption: Corruption, rest: Resync) {
        let (kind, left) = (corruption.kind(), self.log.size_bytes() - at);
        let byte = u64::from(corruption.position().get());
        match rest {
            Resync::Entry(next) => {
                let lost = u64::from(next.get()) - at;
                self.add(
                    FindingKind::BatchBroken,
                    byte,
                    format_args!("{kind}; {lost} bytes are lost"),
                );
            }
            Resync::Zeros => {
                self.add(
                    FindingKind::ZeroTail,
                    at,
                    format_args!("{left} zero bytes up to the end"),
                );
            }
            Resync::Noise | Resync::Undecided => {
                let detail = format_args!("{kind}; no batch follows in {left} bytes");
                self.add(FindingKind::BatchBroken, byte, detail);
            }
        }
        if let Some(time_index) = &mut self.time_index {
            time_index.doubt();
        }
        self.txn_index.doubt();
    }

    fn entry(&mut self, head: &EntryHead, walk: &mut Scanner) -> Result<(), RepairError> {
        self.facts.batches += 1;
        self.offsets(head);
        let mut content = Content::default();
        let at = u64::from(head.position.get());
        match walk.entry(head)? {
            Ok(Entry::Batch(batch)) => content = self.batch(head, &batch),
            Ok(Entry::Legacy(entry)) => content = self.legacy(head, &entry),
            Ok(_) => {}
            Err(corruption) if matches!(corruption.kind(), CorruptKind::Crc { .. }) => {
                self.add(
                    FindingKind::BatchCrc,
                    at,
                    format!("{}; {}", corruption.kind(), Offsets(head)),
                );
            }
            Err(corruption) => self.add(FindingKind::BatchBroken, at, corruption.kind()),
        }
        if let Some(index) = &mut self.index {
            index.batch(head, content, self.findings)?;
        }
        if let Some(time_index) = &mut self.time_index {
            time_index.batch(head, content, self.findings)?;
            if let Some(below) =
                self.index.as_ref().and_then(|it| it.unchecked_below(head, content))
            {
                time_index.require_entry(below);
            }
        }
        self.txn_index.batch(head, content, self.findings)
    }

    /// Checks a batch's offsets and leader epoch against the previous batch and the segment.
    fn offsets(&mut self, head: &EntryHead) {
        let (base, last, segment) = (head.base_offset, head.last_offset, self.job.base);
        let previous = self.previous.replace(last);
        let detail = if last < base {
            Some(format!("last offset {last} is below base offset {base}"))
        } else if base < segment {
            Some(format!("offset {base} is below the segment's base offset {segment}"))
        } else if let Some(previous) = previous.filter(|previous| base <= *previous) {
            Some(format!("offset {base} is not above {previous}, the previous batch's end"))
        } else if let Some(next) = self.job.next_base.filter(|next| last >= *next) {
            Some(format!("offset {last} belongs in the next segment, which begins at {next}"))
        } else if last.relative_to(segment).is_none() {
            Some(format!("offset {last} is 2^31 or more above the segment's base {segment}"))
        } else {
            None
        };
        if let Some(detail) = detail {
            self.add(FindingKind::BatchOrder, u64::from(head.position.get()), detail);
        }
        self.facts.end = self.facts.end.max(last.checked_add(1).unwrap_or(last));
        if let Some(header) = &head.header {
            self.leader_epoch(head, header);
        }
    }

    fn leader_epoch(&mut self, head: &EntryHead, header: &BatchHeader) {
        let Some(epoch) = header.leader_epoch() else {
            if header.leader_epoch_raw() != -1 {
                let epoch = header.leader_epoch_raw();
                let detail = format_args!("leader epoch {epoch}");
                self.add(
                    FindingKind::BatchEpoch,
                    u64::from(head.position.get()) + EPOCH_AT,
                    detail,
                );
            }
            return;
        };
        let offset = head.base_offset;
        let detail = match (epoch_of(&self.job.epochs, offset), self.epoch) {
            (Some(stated), _) if stated != epoch => {
                format!("leader epoch {epoch}, but the checkpoint says {stated} at offset {offset}")
            }
            (_, Some(before)) if epoch < before => {
                format!("leader epoch {epoch} after epoch {before}")
            }
            _ => {
                self.epoch = Some(epoch);
                return;
            }
        };
        self.add(FindingKind::BatchEpoch, u64::from(head.position.get()) + EPOCH_AT, detail);
    }

    /// Checks the checksum and records of a batch.
    fn batch(&mut self, head: &EntryHead, batch: &Batch<'_>) -> Content {
        if let Err(corruption) = batch.verify_crc() {
            let detail = format_args!("{}; {}", corruption.kind(), Offsets(head));
            self.add(FindingKind::BatchCrc, u64::from(head.position.get()), detail);
            return Content::default();
        }
        let header = batch.header();
        self.facts.records += u64::try_from(header.record_count()).unwrap_or(0);
        let bytes = batch.payload().len();
        if header.record_count() == 0 && bytes > 0 {
            let detail = format_args!("{bytes} payload bytes but 0 records; {}", Offsets(head));
            self.add(FindingKind::BatchCount, u64::from(head.position.get()) + COUNT_AT, detail);
        }
        let mut last_record = None;
        match self.payloads.check(batch) {
            Ok(Some(range)) => {
                last_record = Some(range.max);
                self.record_offsets(head, header, range);
            }
            Ok(None) => {}
            Err(corruption) => self.payload(head, corruption),
        }
        let is_marker = header.attributes().is_control();
        let outcome = if is_marker { self.control_records(batch) } else { None };
        Content { is_valid: true, outcome, first_message: None, last_record }
    }

    fn record_offsets(&mut self, head: &EntryHead, header: &BatchHeader, range: OffsetRange) {
        let OffsetRange { min, max, offsets_rise, .. } = range;
        if min >= header.base_offset() && max <= header.last_offset() && offsets_rise {
            return;
        }
        let order = if offsets_rise { "increase" } else { "do not increase" };
        let detail = format_args!("offsets {min} to {max} {order} in a batch of {}", Offsets(head));
        self.add(FindingKind::RecordOffsets, u64::from(head.position.get()), detail);
    }

    fn payload(&mut self, head: &EntryHead, corruption: Corruption) {
        let byte = u64::from(corruption.position().get());
        let detail = format_args!("{}; {}", corruption.kind(), Offsets(head));
        self.add(FindingKind::BatchPayload, byte, detail);
    }

    /// Checks control records and returns the outcome of a transaction marker.
    fn control_records(&mut self, batch: &Batch<'_>) -> Option<TxnOutcome> {
        let at = u64::from(batch.position().get());
        let mut outcome = None;
        // The payload check has already reported unreadable records.
        let mut records = self.payloads.records(batch).ok()?;
        while let Some(Ok(record)) = records.next_record() {
            match ControlRecord::parse(record.key(), record.value()) {
                Ok(ControlRecord::EndTxn(marker)) => outcome = Some(marker.outcome),
                Ok(_) => {}
                Err(kind) => {
                    let detail = format_args!("{kind} at offset {}", record.offset());
                    self.findings.add(FindingKind::ControlRecord, &self.job.log, at, detail);
                }
            }
        }
        outcome
    }

    /// Checks the checksum and messages of a magic 0 or 1 entry.
    fn legacy(&mut self, head: &EntryHead, entry: &LegacyEntry<'_>) -> Content {
        if let Err(corruption) = entry.verify_crc() {
            let detail = format_args!("{}; offset {}", corruption.kind(), entry.offset());
            self.add(FindingKind::BatchCrc, u64::from(head.position.get()), detail);
            return Content::default();
        }
        let mut count = 0;
        let mut first_message = None;
        let failed = match self.payloads.legacy_records(entry) {
            Ok(mut records) => records.find_map(|record| {
                count += 1;
                first_message = first_message.or(record.as_ref().ok().map(LegacyRecord::offset));
                record.err()
            }),
            Err(corruption) => Some(corruption),
        };
        self.facts.records += count;
        if let Some(corruption) = failed {
            self.payload(head, corruption);
        }
        Content { is_valid: true, first_message, ..Content::default() }
    }

    fn add(&mut self, kind: FindingKind, byte: u64, detail: impl fmt::Display) {
        self.findings.add(kind, &self.job.log, byte, detail);
    }
}

/// The offsets of a batch.
struct Offsets<'h>(&'h EntryHead);

impl fmt::Display for Offsets<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offsets {} to {}", self.0.base_offset, self.0.last_offset)
    }
}

/// Returns the checkpointed epoch of an offset.
fn epoch_of(epochs: &[EpochEntry], offset: Offset) -> Option<LeaderEpoch> {
    let after = epochs.partition_point(|entry| entry.start_offset <= offset);
    epochs.get(after.checked_sub(1)?).map(|entry| entry.epoch)
}
