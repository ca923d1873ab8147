use alluvium_validation::record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord, Timestamp};
use alluvium_validation::{ErrorCode, LeaderAppend, LogConfig, Prepared};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut builder = BatchBuilder::new(BatchSettings::default());
    builder.append(&SimpleRecord::new().value(b"v").timestamp(Timestamp::new(1_000)))?;
    let mut sent = builder.finish()?.to_vec();
    let mut keyless = sent.clone();
    let append = LeaderAppend::new(LeaderEpoch::new(3), Timestamp::new(1_005));

    let mut prepared = Prepared::check(&mut sent, &LogConfig::default(), append)?.ok_or("no batch")?;
    assert_eq!(prepared.assign(Offset::new(40))?.header().base_offset(), Offset::new(40));

    // A compacted topic requires keys.
    let compacted = LogConfig::from_properties([("cleanup.policy", "compact")])?;
    let refused = Prepared::check(&mut keyless, &compacted, append).err().ok_or("accepted")?;
    assert_eq!(refused.code(), ErrorCode::InvalidRecord);
    Ok(())
}
