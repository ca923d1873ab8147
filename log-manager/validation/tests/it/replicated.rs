//! Validation of batches that already have offsets.

use alluvium_record_format::{Codec, LeaderEpoch, Offset};
use alluvium_validation::AppendOrigin::{self, RaftLeader, Replication};
use alluvium_validation::{
    Analysis, ErrorCode, InvalidBatch, ValidationError, analyze_replicated, require_complete,
};
use testkit::{at_offset, three_batches};

use crate::batches::patched;

/// The size of each of [`three_batches`]: offsets 0 to 8, epochs 0, 0 and 1, times 1000 to 1008.
const SIZE: usize = 118;

const LEADER_EPOCH: usize = 12;

const MAGIC_1: &[u8] =
    include_bytes!("../../../log/tests/golden/4.4.0/magic1/00000000000000000000.log");

fn analyze(bytes: &[u8], epoch: i32, origin: AppendOrigin) -> Result<Analysis, ValidationError> {
    analyze_replicated(bytes, LeaderEpoch::new(epoch), origin, u32::MAX)
}

#[test]
fn the_analysis_summarizes_every_batch() {
    let analysis = analyze(&three_batches(), 1, Replication).unwrap();
    assert_eq!((analysis.batch_count, analysis.valid_bytes), (3, 3 * SIZE));
    assert_eq!(analysis.first_offset, Some(Offset::new(0)));
    assert_eq!(analysis.last_offset_of_first, Offset::new(2));
    assert_eq!(analysis.last_offset, Offset::new(8));
    assert_eq!((analysis.max_timestamp, analysis.source), (1008, Codec::None));
    analysis.require_v2().unwrap();
}

/// A fetch response can end at any byte.
#[test]
fn a_truncated_batch_is_ignored_unless_whole_batches_are_required() {
    let bytes = three_batches();
    for len in 0..=bytes.len() {
        let analysis = analyze(&bytes[..len], 1, Replication).unwrap();
        assert_eq!(analysis.valid_bytes, len - len % SIZE);
        let expected = (len % SIZE != 0).then_some(ErrorCode::CorruptMessage);
        assert_eq!(require_complete(&bytes[..len]).err().map(|it| it.code()), expected, "{len}");
    }
}

#[test]
fn a_later_epoch_ends_a_follower_append_and_fails_a_raft_append() {
    assert_eq!(analyze(&three_batches(), 0, Replication).unwrap().last_offset, Offset::new(5));
    for (epoch, batch) in [(0, 2), (1, 0)] {
        let error = analyze(&three_batches(), epoch, RaftLeader).unwrap_err();
        let ValidationError::Batch { position, reason, .. } = error else { panic!("{error:?}") };
        assert!(matches!(reason, InvalidBatch::LeaderEpoch { .. }), "{reason}");
        assert_eq!(position.to_string(), (batch * SIZE).to_string());
    }
}

#[test]
fn an_epoch_below_minus_1_is_refused() {
    let with_epoch =
        |epoch: i32| patched(three_batches()[..SIZE].to_vec(), LEADER_EPOCH, &epoch.to_be_bytes());
    analyze(&with_epoch(-1), 0, Replication).unwrap();
    let error = analyze(&with_epoch(-2), 0, Replication).unwrap_err();
    let ValidationError::Batch { reason, .. } = error else { panic!("{error:?}") };
    assert!(matches!(reason, InvalidBatch::NegativeEpoch { found: -2, .. }), "{reason}");
}

/// A follower must accept whatever its leader accepted.
#[test]
fn the_size_limit_applies_to_a_raft_leader_but_not_to_a_follower() {
    let bytes = three_batches();
    let limited =
        |origin, max| analyze_replicated(&bytes[..SIZE], LeaderEpoch::new(0), origin, max);
    limited(Replication, 117).unwrap();
    limited(RaftLeader, 118).unwrap();
    assert_eq!(limited(RaftLeader, 117).unwrap_err().code(), ErrorCode::MessageTooLarge);
}

/// Compaction leaves gaps.
#[test]
fn offsets_may_have_gaps_but_must_increase() {
    let pair = |bases: [i64; 2]| bases.map(|it| at_offset(three_batches()[..SIZE].to_vec(), it));
    let analysis = analyze(&pair([10, 50]).concat(), 0, Replication).unwrap();
    assert_eq!(analysis.last_offset, Offset::new(52));
    for second in [10, 0] {
        let error = analyze(&pair([10, second]).concat(), 0, Replication).unwrap_err();
        let ValidationError::OffsetsOutOfOrder { previous, offset, .. } = error else {
            panic!("{error:?}")
        };
        assert_eq!((previous.get(), offset.get()), (12, second + 2));
    }
}

#[test]
fn a_flipped_bit_in_any_batch_fails_the_whole_append() {
    // The CRC starts at byte 17 of a batch, and covers everything after it.
    for at in (0..3 * SIZE).filter(|at| at % SIZE >= 17) {
        let mut bytes = three_batches();
        bytes[at] ^= 1;
        let error = analyze(&bytes, 1, Replication).unwrap_err();
        assert_eq!(error.code(), ErrorCode::CorruptMessage, "byte {at}");
    }
}

#[test]
fn old_messages_are_accepted_alone_but_not_after_a_batch() {
    let old = analyze(MAGIC_1, 0, Replication).unwrap();
    assert_eq!((old.first_magic, old.valid_bytes), (1, MAGIC_1.len()));
    assert_eq!(old.require_v2().unwrap_err().code(), ErrorCode::UnsupportedForMessageFormat);
    let mixed = [&three_batches()[..SIZE], MAGIC_1].concat();
    assert_eq!(analyze(&mixed, 0, Replication).unwrap().valid_bytes, SIZE);
}
