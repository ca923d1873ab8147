//! Magic 0 and 1 messages that follow a magic 2 batch in one segment.

use alluvium_log::{Isolation, Log, ReadOptions};
use alluvium_record_format::{CorruptClass, Entries, LeaderEpoch, Offset, Position, crc32_append};
use alluvium_segment::{ActiveSegment, Birth, SegmentConfig, Suffix};
use testkit::at_offset;

use crate::batches::{NOW, batch};
use crate::disk::{Disk, bases};

const LOG: &str = "00000000000000000000.log";

fn message(offset: i64, magic: u8, len: u32) -> Vec<u8> {
    let time = &NOW.get().to_be_bytes()[..usize::from(magic) * 8];
    let body = [&[magic, 0], time, &[0xff; 4], &len.to_be_bytes(), &vec![7; len as usize]].concat();
    let fields = [u32::try_from(body.len()).unwrap() + 4, crc32_append(0, &body)];
    [&offset.to_be_bytes(), fields.map(u32::to_be_bytes).as_flattened(), &body].concat()
}

/// Returns eight entries. Each message follows a batch, and some exceed the read buffers.
fn mixed() -> Vec<u8> {
    let pairs = [(0, 1, 1), (2, 0, 100), (4, 1, 300_000), (6, 0, 9000)].map(|(at, magic, len)| {
        [at_offset(batch(&[(None, NOW.get())]), at), message(at + 1, magic, len)].concat()
    });
    pairs.concat()
}

fn assert_complete(log: &Log) {
    assert_eq!((bases(log), log.log_end_offset().get()), (vec![0], 8));
    log.update_high_watermark(Offset::new(8)).unwrap();
    assert_eq!(
        log.reader(ReadOptions::new().isolation(Isolation::LogEnd))
            .into_iter()
            .map(Result::unwrap)
            .count(),
        8
    );
    for offset in (0..8).map(Offset::new) {
        let slice = log.read(offset, 1, Isolation::LogEnd, true).unwrap().slice.unwrap();
        assert_eq!(slice.base_offset(), offset);
    }
    let mut walker = log.cleaning().view().unwrap().segments[0].walk(0.into()).unwrap().verifying();
    assert_eq!(std::iter::from_fn(|| walker.next_entry().unwrap().map(drop)).count(), 8);
}

#[test]
fn recovery_keeps_messages_after_a_batch() {
    let disk = Disk::new();
    disk.put(&[(LOG, &mixed())]);
    let log = disk.open_unclean();
    assert_complete(&log);
    assert_complete(&disk.reopen(log));
}

#[test]
fn a_follower_append_takes_the_messages_after_a_batch_too() {
    let (_disk, log) = Disk::with_log();
    let appended = log.append_as_follower(&mixed(), LeaderEpoch::MAX).unwrap();
    assert_eq!((appended.first_offset, appended.last_offset), (Some(0.into()), Some(7.into())));
    assert_complete(&log);
}

#[test]
fn a_segment_accepts_messages_after_a_batch() {
    let (_disk, log) = Disk::with_log();
    let (base, config) = (Offset::new(0), SegmentConfig::new());
    let active =
        ActiveSegment::create_suffixed(log.dir(), base, Suffix::Cleaned, config, Birth::at(NOW));
    active.unwrap().append(&mixed()).unwrap();
}

#[test]
fn a_buffer_that_ends_inside_a_message_after_a_batch_is_incomplete() {
    let bytes = mixed();
    let mut entries = Entries::new(&bytes[..bytes.len() - 1], Position::new(0));
    assert_eq!(entries.nth(7).unwrap().unwrap_err().class(), CorruptClass::Incomplete);
}

/// Source: `UnifiedLog.append` in Kafka.
#[test]
fn a_message_clears_the_leader_epochs_of_a_follower() {
    let epoch = LeaderEpoch::new(3);
    let in_epoch = |offset| {
        let mut bytes = at_offset(batch(&[(None, NOW.get())]), offset);
        bytes[12..16].copy_from_slice(&epoch.get().to_be_bytes());
        bytes
    };
    let epochs = |log: &Log| [0, 1, 2].map(|it| log.serving().epoch_for_offset(Offset::new(it)));
    for (magic, count, per_append) in [(0, 1, 1), (1, 1, 1), (1, 2, 1), (0, 2, 2)] {
        let (disk, log) = Disk::with_log();
        log.append_as_follower(&in_epoch(0), epoch).unwrap();
        for entries in [message(1, magic, 1), in_epoch(2)][..count].chunks(per_append) {
            log.append_as_follower(&entries.concat(), epoch).unwrap();
        }
        let expected = [None, None, (count == 2).then_some(epoch)];
        assert_eq!(epochs(&log), expected);
        assert_eq!(epochs(&disk.reopen(log)), expected);
    }
}
