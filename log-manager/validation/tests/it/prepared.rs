//! The edits that `Prepared` makes to the caller's buffer.

use alluvium_node::CompressionType;
use alluvium_record_format::{Codec, LeaderEpoch, Offset, TimestampType};
use alluvium_validation::{LeaderAppend, LogConfig, Prepared};

use crate::batches::{NOW, batch};

const APPEND: LeaderAppend = LeaderAppend::new(LeaderEpoch::new(4), NOW);

fn two_records() -> Vec<u8> {
    batch(&[(Some(b"a"), NOW.get() - 5), (Some(b"b"), NOW.get() - 9)])
}

/// A caller retries a failed append with the same buffer.
#[test]
fn restore_undoes_every_edit() {
    for codec in [CompressionType::Producer, CompressionType::Codec(Codec::Lz4)] {
        let topic = LogConfig::builder().message_timestamp_type(TimestampType::LogAppendTime);
        let config = topic.compression_type(codec).build().unwrap();
        let mut sent = two_records();
        let mut prepared = Prepared::check(&mut sent, &config, APPEND).unwrap().unwrap();
        assert_ne!(prepared.assign(Offset::new(7)).unwrap().bytes(), two_records());
        prepared.restore();
        assert_eq!(sent, two_records(), "{codec:?}");
    }
}

#[test]
fn a_rejected_buffer_is_unchanged() {
    let config = LogConfig::from_properties([("message.timestamp.before.max.ms", "5")]).unwrap();
    let mut sent = two_records();
    Prepared::check(&mut sent, &config, APPEND).unwrap_err();
    assert_eq!(sent, two_records());
}

/// The log end offset and the epoch can change between validation and the append.
#[test]
fn the_last_offset_and_epoch_that_are_set_apply() {
    let mut sent = two_records();
    let mut prepared = Prepared::check(&mut sent, &LogConfig::default(), APPEND).unwrap().unwrap();
    assert_eq!(prepared.offset_count(), 2);
    prepared.assign(Offset::new(7)).unwrap();
    prepared.set_leader_epoch(LeaderEpoch::new(5)).unwrap();
    let stored = prepared.assign(Offset::new(20)).unwrap();
    stored.verify_crc().unwrap();
    let header = stored.header();
    assert_eq!((header.base_offset().get(), header.last_offset().get()), (20, 21));
    assert_eq!(header.leader_epoch(), Some(LeaderEpoch::new(5)));
}
