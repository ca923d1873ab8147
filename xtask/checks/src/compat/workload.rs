//! Fills the logs of the fixture and describes their contents.

use std::fmt::Write as _;

use alluvium_log_manager::{LeaderRequest, Log, OffsetQuery};
use alluvium_record_format::{Codec, LeaderEpoch, Timestamp};
use anyhow::{Result, ensure};

use crate::test_data::{
    Kind, Writer, marker_batch, read_all, read_committed, read_contents, stamped_batch,
    stamped_batch_as,
};

/// The timestamp of the first batch, and the time on the manager's clock.
pub(super) const NOW: i64 = 1_700_000_000_000;

const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const BATCHES: u8 = 24;

/// Appends batches in every codec and in three leader epochs.
///
/// Producer 1 is idempotent. Producer 2 commits and aborts transactions in turn, and leaves the
/// last one open.
pub(super) fn fill(log: &Log) -> Result<()> {
    for (number, codec) in (0..BATCHES).zip(CODECS.into_iter().cycle()) {
        let request = || LeaderRequest::new(LeaderEpoch::new(i32::from(number / 8)));
        let time = NOW + i64::from(number);
        let (id, kind) = if number % 2 == 0 { (1, Kind::Plain) } else { (2, Kind::Transactional) };
        let writer = Writer { id, epoch: 0, sequence: i32::from(number / 2) * 3, kind };
        let first = 1 + u64::from(number) * 3;
        let settings = writer.settings().codec(codec);
        let mut batch = stamped_batch_as(settings, first..first + 3, 60, time)?;
        log.append_as_leader(&mut batch, request())?;
        if number % 4 == 1 {
            let kind = if number % 8 == 1 { Kind::Commit } else { Kind::Abort };
            let mut marker = marker_batch(Writer { kind, ..writer }, time)?;
            log.append_as_leader(&mut marker, request().coordinator(1))?;
        }
        log.update_high_watermark(log.log_end_offset())?;
    }
    Ok(log.flush(true)?)
}

/// Returns what a reader can observe of `log`. Reading verifies every CRC and record value.
pub(super) fn describe(log: &Log) -> Result<String> {
    let mut text = format!("log {}\n", log.name());
    writeln!(text, "offsets {}..{}", log.log_start_offset(), log.log_end_offset())?;
    writeln!(text, "high watermark {}", log.high_watermark())?;
    writeln!(text, "last stable offset {}", log.last_stable_offset())?;
    let contents = read_contents(log, false)?;
    for batch in contents.batches {
        let (first, last, epoch) = (batch.first, batch.last, batch.leader_epoch);
        let producer = batch.writer.map(Writer::to_numbers);
        writeln!(text, "batch {first}..={last} epoch {epoch} producer {producer:?}")?;
    }
    for (label, records) in [("record", contents.records), ("committed", read_committed(log)?)] {
        for record in records {
            writeln!(text, "{label} {} stamp {}", record.offset, record.stamp)?;
        }
    }
    for epoch in 0..3 {
        let end = log.end_offset_for_epoch(LeaderEpoch::new(epoch));
        writeln!(text, "epoch {epoch} ends at {:?}", end.map(|(_, offset)| offset.get()))?;
    }
    for time in NOW..=NOW + i64::from(BATCHES) {
        let found = log.offset_for(OffsetQuery::AtOrAfter(Timestamp::new(time)))?;
        writeln!(text, "timestamp {time} at {:?}", found.map(|found| found.offset.get()))?;
    }
    Ok(text)
}

/// Checks that `log` accepts a new record at its end offset.
pub(super) fn check_append(log: &Log) -> Result<()> {
    let end = log.log_end_offset().get();
    let mut batch = stamped_batch(1000, 1, 60, Codec::None, NOW)?;
    log.append_as_leader(&mut batch, LeaderRequest::new(LeaderEpoch::new(3)))?;
    let last = read_all(log, false)?.pop().map(|record| (record.offset, record.stamp));
    ensure!(last == Some((end, 1000)), "{}: the last record is {last:?}", log.name());
    Ok(())
}
