use alluvium_record_format::{Batch, BatchBuilder, BatchSettings};
use alluvium_record_format::{Offset, Position, SimpleRecord, Timestamp};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Build a batch of two records, starting at offset 100.
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(100)));
    let record = SimpleRecord::new().timestamp(Timestamp::new(1_700_000_000_000)).key(b"user-7");
    builder.append(&record.value(b"joined"))?;
    builder.append(&record.value(b"left"))?;
    let bytes = builder.finish()?;

    // Parsing checks the framing. Verifying the CRC is a separate step.
    let batch = Batch::parse(bytes, Position::new(0))?;
    batch.verify_crc()?;
    assert_eq!(batch.header().next_offset(), Offset::new(102));

    // Read the records. A compressed batch is decompressed into `buffer`, up to 1 MiB.
    let mut buffer = Vec::new();
    for record in batch.inflate(1 << 20, &mut buffer)? {
        let record = record?;
        println!("{}: {:?} = {:?}", record.offset(), record.key(), record.value());
    }
    Ok(())
}
