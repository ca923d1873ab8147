//! Recognizes the deliberate differences from Kafka's loader.
//!
//! They are documented in `docs/reference/kafka-differences.md`.

use std::path::{Path, PathBuf};

use alluvium_record_format::{Entries, Entry, Position};
use alluvium_segment::files;

use super::kafka_loader::{Case, add_batches};

/// A description of a known difference, and its predicate.
type Row = (&'static str, fn(&Case<'_>, &[Segment]) -> bool);

/// The known differences in startup recovery.
const ROWS: [Row; 5] = [
    ("unclean shutdown: a log start offset was raised among many logs", |case, _| {
        let raised = case.dir.with_file_name(files::RAISED_LOG_STARTS);
        // Kafka has our records, and at most some deleted ones before them.
        let starts_earlier = case.kafka.as_ref().is_ok_and(|kafka| {
            kafka.start < case.ours.start
                && kafka.end == case.ours.end
                && kafka.batches.ends_with(&case.ours.batches)
        });
        !case.is_clean && case.state.files.contains_key(&raised) && starts_earlier
    }),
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
    ("unclean shutdown: a torn write zeroes only a batch's base offset", |case, segments| {
        let refused = case.kafka.as_ref().is_err_and(|why| why.contains("Split operation is only"));
        // In a segment that starts at 0, Kafka keeps the batch.
        let kept = case.kafka.as_ref().is_ok_and(|kafka| {
            matches!(kafka.batches.strip_prefix(&*case.ours.batches), Some([(0, ..), ..]))
        });
        let end = segments.iter().find_map(|it| it.end_before_misplaced);
        let is_truncated_there = end.is_some_and(|end| case.ours.end == end.max(case.log_start));
        !case.is_clean && (refused || kept) && is_truncated_there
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
    /// The end offset before a batch whose base offset is below the segment's, or is a second 0.
    end_before_misplaced: Option<i64>,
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
                end_before_misplaced: end_before_misplaced(bytes, base_offset(path)),
            })
            .collect()
    }

    /// Returns whether Kafka's sanity check rejects the segment's transaction index, because an
    /// entry ends below the base offset.
    fn has_corrupt_txn_index(&self, log: &Path) -> bool {
        const ENTRY_BYTES: usize = 34;
        const LAST_OFFSET_AT: usize = 18;
        let base = base_offset(log);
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

fn base_offset(log: &Path) -> i64 {
    log.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).unwrap_or(0)
}

fn end_before_misplaced(bytes: &[u8], base: i64) -> Option<i64> {
    let mut batches = Vec::new();
    add_batches(bytes, &mut batches);
    let is_misplaced =
        |(at, &(first, ..)): (usize, &(i64, i64, u32))| first < base || (first == 0 && at > 0);
    let misplaced = batches.iter().enumerate().position(is_misplaced)?;
    Some(batches[..misplaced].last().map_or(base, |(_, last, _)| last + 1))
}

fn valid_bytes(bytes: &[u8]) -> usize {
    let valid = Entries::new(bytes, Position::new(0)).map_while(|entry| match entry {
        Ok(Entry::Batch(batch)) => batch.verify_crc().ok().map(|()| batch.bytes().len()),
        _ => None,
    });
    valid.sum()
}

#[cfg(test)]
mod tests {
    use testkit::{at_offset, one_record};

    use super::*;
    use crate::crash::disk::State;
    use crate::crash::kafka_loader::Kept;

    #[test]
    fn a_zeroed_base_offset_explains_only_a_truncation_at_its_batch() {
        for (second, end, is_explained) in [(0, 37, true), (0, 36, false), (37, 37, false)] {
            let log = [36, second].map(|base| at_offset(one_record(), base)).concat();
            let files = [("t-0/00000000000000000036.log".into(), log)].into();
            let case = Case {
                state: &State { files, ..State::default() },
                dir: Path::new("t-0"),
                is_clean: false,
                recovery_point: 36,
                log_start: 36,
                ours: Kept { start: 36, end, batches: Vec::new(), rest: 0 },
                kafka: Err("Split operation is only permitted for segments with overflow".into()),
            };
            assert_eq!(row(&case).is_some(), is_explained, "{second}, {end}");
        }
    }

    #[test]
    fn kafka_may_keep_only_a_zeroed_base_offset_in_the_first_segment() {
        for (third, kept, is_explained) in [(0, 2, true), (0, 1, false), (2, 2, false)] {
            let log = [0, 1, third].map(|base| at_offset(one_record(), base)).concat();
            let mut batches = Vec::new();
            add_batches(&log, &mut batches);
            let files = [("t-0/00000000000000000000.log".into(), log)].into();
            let ours = batches[..kept].to_vec();
            let case = Case {
                state: &State { files, ..State::default() },
                dir: Path::new("t-0"),
                is_clean: false,
                recovery_point: 0,
                log_start: 0,
                ours: Kept { start: 0, end: ours[kept - 1].1 + 1, batches: ours, rest: 0 },
                kafka: Ok(Kept { start: 0, end: third + 1, batches, rest: 0 }),
            };
            assert_eq!(row(&case).is_some(), is_explained, "{third}, {kept}");
        }
    }
}
