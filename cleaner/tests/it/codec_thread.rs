//! A cleaner with a codec thread produces the same files, counts and errors as one without.

use std::fs;

use alluvium_cleaner::{CleanError, CleanOptions, CleanerConfig};
use alluvium_record_format::{
    BatchSettings, Codec, Offset, ProducerEpoch, ProducerId, Sequence, TxnOutcome, crc32c,
};
use alluvium_segment::FileKind;

use crate::invalid_batches::with_crc;
use crate::support::{Fixture, NOW, RETENTION, aborted, batch_of, marker, options, options_at};

/// Builds a batch of four records, with repeated keys, unique keys and tombstones.
fn data(base: i64, settings: BatchSettings) -> Vec<u8> {
    let record = |offset: i64| {
        let hash = crc32c(&offset.to_be_bytes());
        let key = if hash % 3 == 1 { hash } else { hash % 17 };
        (key.to_string(), (hash % 7 != 1).then(|| format!("{hash:08x}").repeat(500)))
    };
    let records: Vec<_> = (base..base + 4).map(record).collect();
    let pairs: Vec<_> = records.iter().map(|(key, value)| (&**key, value.as_deref())).collect();
    batch_of(settings, &pairs)
}

/// Builds batch `index` of a log that cycles through the codecs.
fn mixed(index: u8) -> Vec<u8> {
    let codecs = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];
    let codec = if index % 2 == 1 { codecs[usize::from(index / 2 % 4)] } else { Codec::None };
    let base = i64::from(index) * 4;
    data(base, BatchSettings::new(Offset::new(base)).codec(codec))
}

/// Compacts two copies of a log, one with a codec thread. Returns whether the last run succeeded.
fn compare(map_bytes: usize, runs: &[CleanOptions], fill: impl Fn(&Fixture)) -> bool {
    let [one, two] = [false, true].map(|enabled| {
        let log = Fixture::new();
        fill(&log);
        let config = CleanerConfig::new().map_bytes(map_bytes).codec_thread(enabled);
        let run = |options| match log.clean_with(config, options) {
            Ok(report) => (true, format!("{report:?}"), log.files()),
            Err(CleanError::Corrupt { source, .. }) => (false, source.to_string(), log.files()),
            Err(error) => panic!("{error}"),
        };
        runs.iter().map(run).collect::<Vec<_>>()
    });
    for (one, two) in one.iter().zip(&two) {
        assert_eq!(one.1, two.1);
        assert!(one.2 == two.2, "the files differ");
    }
    one.last().unwrap().0
}

#[test]
fn output_is_identical_for_any_segment_and_map_size() {
    let batches: Vec<_> = (0..200).map(mixed).collect();
    assert!(batches.concat().len() > 1 << 20, "the log exceeds one chunk");
    let runs = [options(0, 800), options_at(402, 800, NOW + RETENTION)];
    for (per_segment, map_bytes) in [(200, 1 << 16), (200, 1 << 10), (6, 1 << 16)] {
        assert!(compare(map_bytes, &runs, |log| {
            for (base, batches) in (0..).step_by(per_segment * 4).zip(batches.chunks(per_segment)) {
                log.sealed(base, batches);
            }
        }));
    }
}

#[test]
fn a_prepared_batch_of_an_aborted_transaction_is_discarded() {
    let settings = BatchSettings::new(Offset::new(0))
        .codec(Codec::Zstd)
        .producer(ProducerId::new(7), ProducerEpoch::new(0), Some(Sequence::new(0)))
        .transactional(true);
    assert!(compare(1 << 16, &[options(0, 2).aborted(vec![aborted(7, 0, 1, 2)])], |log| {
        log.sealed(0, &[batch_of(settings, &[("key", None)])]);
        log.sealed(1, &[marker(1, 7, TxnOutcome::Abort)]);
    }));
}

#[test]
fn the_first_corrupt_batch_is_reported_in_either_pass() {
    // The CRC is valid, but the record count is too high.
    let mut invalid = mixed(3);
    invalid[60] += 1;
    let mut bad_crc = mixed(5);
    bad_crc[17] ^= 1;
    let bytes = [mixed(1), with_crc(invalid), bad_crc].concat();
    for first_dirty in [0, 28] {
        assert!(!compare(1 << 16, &[options(first_dirty, 32)], |log| {
            let segment = log.sealed(0, &[1, 3, 5].map(mixed));
            fs::write(segment.path(FileKind::Log), &bytes).unwrap();
            log.sealed(28, &[mixed(7)]);
        }));
    }
}
