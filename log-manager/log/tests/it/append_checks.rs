//! Checks of an append that depend on the log. `alluvium-validation` tests the others.

use alluvium_log::AppendError;
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_validation::ErrorCode;

use crate::batches::l3;
use crate::disk::{Disk, read};

/// As in Kafka, offsets are preserved and every batch must have the leader's epoch.
#[test]
fn a_raft_leader_appends_its_own_offsets_and_its_own_epoch_alone() {
    let (_disk, log) = Disk::with_log();
    let epoch = LeaderEpoch::new(0);
    let [first, second, of_epoch_1] = l3();
    let appended = log.append_as_raft_leader(&[first, second.clone()].concat(), epoch).unwrap();
    assert_eq!(appended.last_offset, Some(Offset::new(5)));
    let refused = log.append_as_raft_leader(&of_epoch_1, epoch).unwrap_err();
    assert!(refused.to_string().contains("does not match the current epoch 0"), "{refused}");
    assert_eq!(refused.code(), ErrorCode::InvalidRecord);
    let refused = log.append_as_raft_leader(&second, epoch).unwrap_err();
    assert!(matches!(refused, AppendError::BelowLogEnd { .. }), "{refused:?}");
    log.append_as_raft_leader(&of_epoch_1, LeaderEpoch::new(1)).unwrap();
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch::new(1)));
    assert_eq!(read(&log, 0).unwrap(), [(0, 2), (3, 5), (6, 8)]);
}
