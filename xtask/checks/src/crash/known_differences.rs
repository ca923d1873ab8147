//! Recognizes the deliberate differences from Kafka's loader.
//!
//! They are documented in `docs/reference/kafka-differences.md`.

use std::path::{Path, PathBuf};

use alluvium_record_format::{Entries, Entry, Position};

use super::kafka_loader::Case;

/// A description of a known difference, and its predicate.
type Row = (&'static str, fn(&Case<'_>, &[Segment]) -> bool);

/// The known differences in startup recovery.
const ROWS: [Row; 3] = [
    ("unclean shutdown: a segment after a corrupt one has no usable index", |case, segments| {
        let refused = case.kafka.as_ref().is_err_and(|why| {
            why.contains("CorruptRecordException") || why.contains("InvalidRecordException")
        });
        let damaged = segments.iter().position(|segment| segment.bytes > segment.valid);
        let is_later = |damaged: usize| segments[damaged + 1..].iter().any(|it| it.lacks_index);
        !case.is_clean && refused && damaged.is_some_and(is_later)
    }),
    ("unclean shutdown: a corrupt segment has no usable index", |case, segments| {
        // Kafka keeps our batches and also later ones.
        let more = case.kafka.as_ref().is_ok_and(|kafka| {
            kafka.batches.starts_with(&case.ours.batches) && kafka.end > case.ours.end
        });
        let is_it = |segment: &Segment| segment.bytes > segment.valid && segment.lacks_index;
        let found = segments.iter().position(is_it);
        !case.is_clean && more && found.is_some_and(|found| found + 1 < segments.len())
    }),
    ("a batch contradicts its producer's state, after a lost segment", |case, _| {
        let refused =
            case.kafka.as_ref().is_err_and(|why| why.contains("InvalidTxnStateException"));
        let has_gap = case.ours.batches.windows(2).any(|pair| pair[0].1 + 1 < pair[1].0);
        !case.is_clean && refused && has_gap
    }),
];

/// Returns the known difference that matches, if any.
pub(super) fn row(case: &Case<'_>) -> Option<&'static str> {
    let segments = case.segments();
    ROWS.iter().find(|(_, explains)| explains(case, &segments)).map(|(row, _)| *row)
}

/// A segment before recovery.
#[derive(Debug)]
struct Segment {
    bytes: usize,
    /// The length of the prefix of complete batches with valid CRCs.
    valid: usize,
    /// Whether an index is missing or unusable, so that Kafka recovers the segment out of order.
    lacks_index: bool,
}

impl Case<'_> {
    /// Returns the live segments in offset order.
    fn segments(&self) -> Vec<Segment> {
        let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
        let here = self.state.files.iter().filter(|(path, _)| path.starts_with(self.dir));
        here.filter(|(path, _)| is_log(path))
            .map(|(path, bytes)| Segment {
                bytes: bytes.len(),
                valid: valid_bytes(bytes),
                lacks_index: ["index", "timeindex"]
                    .iter()
                    .any(|kind| !self.state.files.contains_key(&path.with_extension(kind)))
                    || self.has_corrupt_txn_index(path),
            })
            .collect()
    }

    /// Returns whether Kafka's sanity check rejects the segment's transaction index, because an
    /// entry ends below the base offset.
    fn has_corrupt_txn_index(&self, log: &Path) -> bool {
        const ENTRY_BYTES: usize = 34;
        const LAST_OFFSET_AT: usize = 18;
        let base = log.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).unwrap_or(0);
        let index = self.state.files.get(&log.with_extension("txnindex"));
        let entries = index.into_iter().flat_map(|bytes| bytes.chunks_exact(ENTRY_BYTES));
        let mut last_offsets = entries.filter_map(|entry| entry[LAST_OFFSET_AT..].first_chunk());
        last_offsets.any(|bytes| i64::from_be_bytes(*bytes) < base)
    }

    /// Formats the difference for an error message.
    pub(super) fn describe(&self) -> String {
        format!(
            "clean {}, recovery point {}, log start {}\n  ours    {:?}\n  Kafka's {:?}\n  {:?}",
            self.is_clean,
            self.recovery_point,
            self.log_start,
            self.ours,
            self.kafka,
            self.segments()
        )
    }
}

fn valid_bytes(bytes: &[u8]) -> usize {
    let valid = Entries::new(bytes, Position::new(0)).map_while(|entry| match entry {
        Ok(Entry::Batch(batch)) => batch.verify_crc().ok().map(|()| batch.bytes().len()),
        _ => None,
    });
    valid.sum()
}
