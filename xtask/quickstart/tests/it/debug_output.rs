//! A handle's `Debug` output is short, and has no record contents.

use std::fmt::Debug;

use alluvium_cleaner::{Cleaner, CleanerConfig, LogCleaner};
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, Log, LogManager, NewLog, ReadOptions, RecordReader,
    TopicPartition,
};
use alluvium_record_format::{Batch, BatchBuilder, BatchSettings, Position, SimpleRecord};
use alluvium_zerocopy_net::{Response, SocketSender};

const RECORD: SimpleRecord<'_> = SimpleRecord::new().key(b"k").value(&[b'z'; 300]);

#[track_caller]
fn check(value: &dyn Debug) {
    let text = format!("{value:?}");
    assert!(text.len() < 600 && !text.contains("122, 122") && !text.contains("zz"), "{text}");
}

fn check_reader(mut reader: RecordReader) {
    let batch = reader.next_batch().unwrap().unwrap();
    check(&batch);
    check(&batch.records().unwrap());
    check(&reader);
    let mut records = reader.into_iter();
    records.next().unwrap().unwrap();
    check(&records);
}

fn check_log(log: &Log) {
    check(log);
    assert!(format!("{log:?}").contains("orders-0"));
    check(log.dir());
    check(&log.serving().segment_list().1[0]);
    check(&log.changed(log.version()));
    check(&log.read_bytes(0.into(), 1000, Isolation::LogEnd, true).unwrap());
    check(&log.read(0.into(), 1000, Isolation::LogEnd, true).unwrap());
    let slices = log.read_range(..).unwrap();
    check(&slices[0]);
    check(&slices.into_iter().fold(Response::new().bytes([b'z'; 9]), Response::slice));
    let options = ReadOptions::new().isolation(Isolation::TxnCommitted);
    check_reader(log.reader(options.clone()));
    check_reader(RecordReader::open(log.dir().path(), options).unwrap());
}

#[test]
fn a_log_with_many_segments_and_its_readers() {
    let disk = tempfile::tempdir().unwrap();
    let config = BrokerConfig::builder().log_dirs(vec![disk.path().into()]).build().unwrap();
    let (manager, _) = LogManager::options(config).copies(Copies::Sole).start().unwrap();
    let log = manager.get_or_create(&TopicPartition::new("orders", 0), &NewLog::new()).unwrap();
    for _ in 0..30 {
        (0..2).for_each(|_| _ = log.append_records(&[RECORD; 3]).unwrap());
        log.roll().unwrap();
    }
    check_log(&log);
    check(&manager);
    check(&LogCleaner::for_manager(&manager));
    check(&Cleaner::new(CleanerConfig::new()));
    check(&SocketSender::new());
}

#[test]
fn a_batch_and_its_builder() {
    let mut builder = BatchBuilder::new(BatchSettings::default());
    builder.append(&RECORD).unwrap();
    check(&builder);
    check(&Batch::parse(builder.finish().unwrap(), Position::new(0)).unwrap());
}
