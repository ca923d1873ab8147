//! The builder can write every header that the format allows.

use alluvium_record_format::{
    Batch, BatchBuilder, BatchMut, BatchSettings, BuildError, Offset, Position, SimpleRecord,
    Timestamp,
};
use proptest::prelude::*;

const START: Position = Position::new(0);

proptest! {
    #[test]
    fn any_header_is_rebuilt_exactly(
        fields in prop::collection::vec(any::<u8>(), 30),
        attributes in any::<u16>(),
        count in 0..3,
    ) {
        rebuild(&fields, attributes, count);
    }
}

fn rebuild(fields: &[u8], attributes: u16, count: i32) {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(5)).allow_empty(true));
    (0..count).for_each(|_| _ = builder.append(&SimpleRecord::new().key(b"k")).unwrap());
    builder.set_last_offset(Offset::new(9)).unwrap();
    let mut bytes = builder.finish().unwrap().to_vec();
    // Without a codec. A record of a `LogAppendTime` batch does not show its stored timestamp.
    let mask = if count == 0 { !0b111 } else { !0b1111 };
    bytes[21..23].copy_from_slice(&(attributes & mask).to_be_bytes());
    bytes[27..57].copy_from_slice(fields);
    BatchMut::parse(&mut bytes, START).unwrap().rewrite_crc();

    let batch = Batch::parse(&bytes, START).unwrap();
    builder.reset(BatchSettings::exactly(batch.header()));
    batch.records().unwrap().for_each(|it| builder.append_record(&it.unwrap()).unwrap());
    builder.set_last_offset(batch.header().last_offset()).unwrap();
    assert_eq!(builder.finish().unwrap(), bytes);
}

#[test]
fn no_setting_hides_a_record() {
    let settings = BatchSettings::new(Offset::new(0));
    let mut builder = BatchBuilder::new(settings.max_timestamp(Timestamp::new(1)));
    builder.append(&SimpleRecord::new().timestamp(Timestamp::new(9))).unwrap();
    let batch = Batch::parse(builder.finish().unwrap(), START).unwrap();
    assert_eq!(batch.header().max_timestamp_raw(), 9);
    let record = batch.records().unwrap().next().unwrap().unwrap();
    let copied = BatchBuilder::new(settings.control(true)).append_record(&record);
    assert!(matches!(copied, Err(BuildError::ControlMix { .. })));
}
