//! Magic 0 and 1 messages that follow a magic 2 batch in one segment.

use std::fs;

use alluvium_node::{LogConfig, LogDir};
use alluvium_record_format::{
    BatchBuilder, BatchSettings, Entry, LeaderEpoch, Offset, Position, SimpleRecord,
};
use alluvium_repair::{Partition, Salvage};

const MAGIC_0: &[u8] =
    include_bytes!("../../../log/tests/golden/4.4.0/magic0/00000000000000000000.log");
const MAGIC_1: &[u8] =
    include_bytes!("../../../log/tests/golden/4.4.0/magic1/00000000000000000000.log");

#[test]
fn salvage_copies_messages_after_a_batch() {
    for old in [MAGIC_0, MAGIC_1] {
        let mut batch =
            BatchBuilder::new(BatchSettings::new(Offset::new(0)).leader_epoch(LeaderEpoch::new(3)));
        batch.append(&SimpleRecord::new()).unwrap();
        let first = Entry::parse(old, Position::new(0)).unwrap().bytes().len();
        let bytes = [batch.finish().unwrap(), &old[first..]].concat();
        let (source, rescue) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(source.path().join("00000000000000000000.log"), &bytes).unwrap();

        let partition = Partition::read(source.path()).unwrap();
        let (out, lock) = (rescue.path().join("t-0"), LogDir::new(rescue.path()).lock().unwrap());
        let salvage = Salvage::plan(&partition, false).unwrap();
        salvage.run(&out, LogConfig::default(), lock, &mut |it| panic!("{it:?}")).unwrap();
        let copy = Partition::read(&out).unwrap();
        assert!(copy.logs().flat_map(|(_, log)| fs::read(&log.path).unwrap()).eq(bytes));
    }
}
