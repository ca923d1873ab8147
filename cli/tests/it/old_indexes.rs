//! The indexes that older brokers wrote are valid, and lookups through them are exact.

use std::io::Write;
use std::num::NonZeroU64;

use alluvium_log_manager::{
    BrokerConfig, Isolation, LogManager, OffsetQuery, ReadOptions, RecordReader, TopicPartition,
};
use alluvium_record_format::{BatchBuilder, BatchSettings, Offset, SimpleRecord, Timestamp};
use flate2::write::GzEncoder;

use crate::fixture::{Host, POINTS, file};

/// The program that wrote a segment.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Writer {
    /// Indexes the last record that it keeps of each chunk.
    Cleaner37,
    /// Indexes the base offset of each append.
    Broker11,
    /// Indexes the first message of each append, which is inside a magic 1 wrapper.
    LegacyBroker11,
}

const WRITERS: [Writer; 3] = [Writer::Cleaner37, Writer::Broker11, Writer::LegacyBroker11];

/// A segment that is indexed as by `LogSegment.append` in Kafka 1.1 and 3.7.
#[derive(Default)]
struct OldSegment {
    log: Vec<u8>,
    offsets: Vec<u8>,
    times: Vec<u8>,
    /// The offset and timestamp of each record.
    records: Vec<(i64, i64)>,
    end: i64,
    /// The largest timestamp, and the offset that the time index gets for it.
    largest: (i64, i64),
    indexed_time: i64,
    indexed_position: usize,
}

impl OldSegment {
    /// Appends batches, each given as its timestamp, record count and value size.
    fn append(&mut self, writer: Writer, batches: &[(i64, i64, usize)]) {
        let position = self.log.len();
        let base = self.end;
        for &(time, count, value_bytes) in batches {
            self.write_batch(writer, time, count, &noise(value_bytes));
        }
        if position - self.indexed_position > 4096 {
            let last_record = self.records.last().unwrap().0;
            let offset = if writer == Writer::Cleaner37 { last_record } else { base };
            self.offsets.extend(u32::try_from(offset).unwrap().to_be_bytes());
            self.offsets.extend(u32::try_from(position).unwrap().to_be_bytes());
            self.indexed_position = position;
            self.index_time();
        }
    }

    fn write_batch(&mut self, writer: Writer, time: i64, count: i64, value: &[u8]) {
        let offsets = self.end..self.end + count;
        // The cleaner has removed the last record of every batch.
        self.end = offsets.end + i64::from(writer == Writer::Cleaner37);
        if writer == Writer::LegacyBroker11 {
            let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::none());
            (0..count).for_each(|delta| gzip.write_all(&message(delta, 0, time, value)).unwrap());
            self.log.extend(message(self.end - 1, 1, time, &gzip.finish().unwrap()));
        } else {
            let mut batch = BatchBuilder::new(BatchSettings::new(Offset::new(offsets.start)));
            for _ in offsets.clone() {
                batch.append(&SimpleRecord::new().timestamp(time.into()).value(value)).unwrap();
            }
            batch.set_last_offset(Offset::new(self.end - 1)).unwrap();
            self.log.extend(batch.finish().unwrap());
        }
        if time > self.largest.0 {
            // Some releases index the record's offset instead of the batch's last offset.
            self.largest = (time, if time % 3 == 0 { offsets.start } else { self.end - 1 });
        }
        self.records.extend(offsets.map(|offset| (offset, time)));
    }

    fn index_time(&mut self) {
        let (time, offset) = self.largest;
        if time > self.indexed_time {
            self.times.extend(time.to_be_bytes());
            self.times.extend(u32::try_from(offset).unwrap().to_be_bytes());
            self.indexed_time = time;
        }
    }

    fn first_since(&self, time: i64) -> Option<i64> {
        self.records.iter().find(|it| it.1 >= time).map(|it| it.0)
    }
}

fn noise(len: usize) -> Vec<u8> {
    (0..=u8::MAX).cycle().take(len).collect()
}

/// Returns a magic 1 message without a key.
fn message(offset: i64, codec: u8, time: i64, value: &[u8]) -> Vec<u8> {
    let len = |bytes: usize| u32::try_from(bytes).unwrap().to_be_bytes();
    let body = [&[1, codec][..], &time.to_be_bytes(), &[0xff; 4], &len(value.len()), value];
    let body = body.concat();
    let mut crc = flate2::Crc::new();
    crc.update(&body);
    [&offset.to_be_bytes()[..], &len(body.len() + 4), &crc.sum().to_be_bytes(), &body].concat()
}

/// Returns a cleanly stopped node whose `d/t-0` has one sealed segment by `writer`.
fn written_by(writer: Writer) -> (Host, OldSegment) {
    let mut segment = OldSegment::default();
    for now in [100, 200, 300] {
        segment.append(writer, &[(now, 2, 3000)]);
        segment.append(writer, &[(now + 1, 3, 10)]);
        // This append gets no entry, and its newest batch is over 32 KiB before the next entry.
        segment.append(writer, &[(now + 5, 2, 10), (5, 3, 8000), (6, 2, 8000)]);
        segment.append(writer, &[(7, 1, 10), (now + 10, 3, 2000)]);
        for _ in 0..4 {
            segment.append(writer, &[(8, 2, 3000), (9, 3, 3000)]);
        }
    }
    segment.index_time();
    let host = Host::new();
    host.remove("d/t-0");
    host.write(&file(0, "log"), &segment.log);
    host.write(&file(0, "index"), &segment.offsets);
    host.write(&file(0, "timeindex"), &segment.times);
    for extension in ["log", "index", "timeindex"] {
        host.write(&file(segment.end, extension), "");
    }
    host.write(POINTS, format!("0\n1\nt 0 {}\n", segment.end));
    (host, segment)
}

fn has_its_indexes(host: &Host, segment: &OldSegment) -> bool {
    let read = |extension| std::fs::read(host.path(&file(0, extension))).unwrap();
    read("index") == segment.offsets && read("timeindex") == segment.times
}

#[test]
fn verify_notes_them_and_reindex_keeps_them() {
    for writer in WRITERS {
        let (host, segment) = written_by(writer);
        let run = host.run("verify --json d/t-0");
        let kinds: Vec<_> = run.objects().iter().filter_map(|it| it.get("kind").cloned()).collect();
        assert_eq!(kinds, ["index-old-style"; 2], "{writer:?}: {}", run.text());
        run.exits(0);
        host.exits(0, "reindex d/t-0");
        assert!(has_its_indexes(&host, &segment), "{writer:?}");
    }
}

#[test]
fn doctor_and_recover_find_no_fault_in_them() {
    for writer in WRITERS {
        let (host, segment) = written_by(writer);
        let doctor = host.run("doctor d");
        assert!(!doctor.text().contains("index"), "{writer:?}: {}", doctor.text());
        let recover = host.exits(0, "recover d/t-0");
        assert!(has_its_indexes(&host, &segment), "{writer:?}: {}", recover.text());
    }
}

#[test]
fn offline_lookups_are_exact() {
    for writer in WRITERS {
        let (host, segment) = written_by(writer);
        let first = |options| {
            let reader = RecordReader::open(host.path("d/t-0"), options).unwrap();
            reader.into_iter().next().map(|it| it.unwrap().offset.get())
        };
        for (offset, _) in &segment.records {
            assert_eq!(
                first(
                    ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(*offset)..)
                ),
                Some(*offset)
            );
        }
        for time in 0..=311 {
            let found =
                first(ReadOptions::new().isolation(Isolation::LogEnd).since(Timestamp::new(time)));
            assert_eq!(found, segment.first_since(time), "{writer:?} {time}");
        }
        for (offset, _) in segment.records.iter().step_by(7) {
            let run = host.exits(0, &format!("lookup d/t-0 --offset {offset}"));
            run.assert_stdout(&format!("record       offset {offset},"));
        }
    }
}

#[test]
fn an_open_log_and_its_scrubber_use_them() {
    for writer in WRITERS {
        let (host, segment) = written_by(writer);
        let config = BrokerConfig::builder().log_dirs(vec![host.path("d")]).build().unwrap();
        let options = LogManager::options(config).copies(alluvium_log_manager::Copies::Replicated);
        let (manager, _) = options.start().unwrap();
        let tick = manager.scrubber(NonZeroU64::MAX).scrub_all();
        assert_eq!((tick.bytes, tick.damages), (segment.log.len() as u64, 0), "{writer:?}");
        let log = manager.log(&TopicPartition::new("t", 0)).unwrap();
        for time in 0..=311 {
            let found = log.offset_for(OffsetQuery::AtOrAfter(Timestamp::new(time))).unwrap();
            let found = found.map(|it| it.offset.get());
            assert_eq!(found, segment.first_since(time), "{writer:?} {time}");
        }
        for (offset, _) in &segment.records {
            let reader = log.reader(
                ReadOptions::new().isolation(Isolation::LogEnd).offsets(Offset::new(*offset)..),
            );
            assert_eq!(reader.into_iter().next().unwrap().unwrap().offset.get(), *offset);
        }
        // A wrapper's header lacks its first offset, so the log rebuilds such an index.
        let is_kept = has_its_indexes(&host, &segment);
        assert_eq!(is_kept, writer != Writer::LegacyBroker11, "{writer:?}");
    }
}

/// A lookup of the lowered offset would start after its batch.
#[test]
fn an_entry_for_a_record_before_its_position_is_corrupt() {
    for writer in WRITERS {
        let (host, _) = written_by(writer);
        // The first entry points to the second batch, and offset 1 is in the first.
        host.edit(&file(0, "index"), |index| index[3] = 1);
        host.exits(1, "verify d/t-0").assert_stdout("damage index-entry");
    }
}

#[test]
fn an_entry_for_a_record_after_the_next_entry_is_corrupt() {
    let (host, _) = written_by(Writer::Cleaner37);
    // The second entry's append starts at offset 17, and its last record is 21.
    host.edit(&file(0, "index"), |index| index[3] = 17);
    host.exits(1, "verify d/t-0").assert_stdout("damage index-entry");
}

#[test]
fn a_lost_time_entry_that_hides_a_batch_is_corrupt() {
    for writer in WRITERS {
        let (host, _) = written_by(writer);
        host.edit(&file(0, "timeindex"), |index| drop(index.drain(12..24)));
        host.exits(1, "verify d/t-0").assert_stdout("lacks an entry");
    }
}
