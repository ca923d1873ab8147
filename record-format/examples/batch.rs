//! Builds a record batch, and reads it back.

use alluvium_record_format::{Batch, BatchBuilder, BatchSettings, Offset, Position, SimpleRecord};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(100)));
    builder.append(&SimpleRecord::new().key(b"order-1").value(b"placed"))?;
    builder.append(&SimpleRecord::new().key(b"order-1").value(b"shipped"))?;

    let batch = Batch::parse(builder.finish()?, Position::new(0))?;
    // The buffer receives the records of a compressed batch, up to the limit.
    let mut buffer = Vec::new();
    let last = batch.inflate(1 << 20, &mut buffer)?.last().ok_or("no record")??;
    assert_eq!((last.offset().get(), last.value()), (101, Some(&b"shipped"[..])));
    Ok(())
}
