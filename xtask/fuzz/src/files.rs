//! Fuzzes the parsers for state files. Anything that parses must round-trip.

use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_recovery::{
    CleanShutdown, LeaderEpochCache, MetaProperties, OffsetCheckpoint, PartitionMetadata,
    ProducerSnapshot, Properties, encode_epochs, encode_snapshot, parse_epochs,
};

/// Round-trips a producer snapshot.
pub fn snapshot(data: &[u8]) {
    let Ok(snapshot) = ProducerSnapshot::parse(data) else { return };
    let _sound = snapshot.verify_crc().is_ok();
    let entries: Vec<_> = snapshot.entries().map(|entry| entry.to_entry()).collect();
    let written = encode_snapshot(&entries);
    let again = ProducerSnapshot::parse(&written).unwrap();
    again.verify_crc().unwrap();
    let back: Vec<_> = again.entries().map(|entry| entry.to_entry()).collect();
    assert_eq!(back, entries);
}

/// Round-trips an offset checkpoint file.
pub fn checkpoint(data: &[u8]) {
    alluvium_recovery::checked_lines::parse::<3>(data).for_each(drop);
    let Ok(checkpoint) = OffsetCheckpoint::parse(data) else { return };
    let again = OffsetCheckpoint::parse(checkpoint.to_text().as_bytes()).unwrap();
    assert!(again.iter().eq(checkpoint.iter()));
}

/// Parses the input as a journal file, and as what an earlier lap left after a valid one. Then
/// corrupts one byte of that lap, which may cost only the entry that holds it.
pub fn journal(data: &[u8]) {
    use alluvium_record_format::Position;
    use alluvium_recovery::journal::{Entry, HEADER_BYTES, Lap, header};

    drop(Lap::parse(data));
    drop(Lap::parse(&[&header(7), data].concat()));
    let Some((&[at, mask], rest)) = data.split_first_chunk() else { return };
    // The input cannot predict it, as it cannot predict a store's.
    let first = (u64::from(alluvium_record_format::crc32c(data)) | 1) << 30;
    let entry = |bytes| Entry::batches("log-0", Offset::new(3), Position::new(5), bytes);
    let entries: Vec<_> = rest.split(|byte| *byte == b'\n').take(20).map(entry).collect();
    let mut file = header(first).to_vec();
    (first..).zip(&entries).for_each(|(sequence, entry)| entry.encode(sequence, 0, &mut file));
    let len = file.len();
    file.extend(data);
    let lap = Lap::parse(&file).unwrap().unwrap();
    assert!(lap.entries == entries && !lap.is_corrupt);
    file[HEADER_BYTES + usize::from(at) * 7 % (len - HEADER_BYTES)] ^= mask | 1;
    let lap = Lap::parse(&file).unwrap().unwrap();
    assert_eq!(lap.entries.len(), entries.len() - 1);
    assert!(lap.is_corrupt || entries.starts_with(&lap.entries));
}

/// Round-trips a leader epoch checkpoint file and builds the cache from it.
pub fn epochs(data: &[u8]) {
    let Ok(entries) = parse_epochs(data) else { return };
    assert_eq!(parse_epochs(encode_epochs(&entries).as_bytes()).unwrap(), entries);
    let mut cache = LeaderEpochCache::new(&entries);
    let rising = cache
        .entries()
        .windows(2)
        .all(|pair| pair[0].epoch < pair[1].epoch && pair[0].start_offset <= pair[1].start_offset);
    assert!(rising, "epochs and offsets increase: {:?}", cache.entries());
    for entry in &entries {
        let _answer = cache.epoch_for_offset(entry.start_offset);
        let _answer = cache.end_offset_for(entry.epoch, Offset::MAX);
    }
    cache.truncate_from_end(Offset::new(5));
    assert!(cache.entries().iter().all(|entry| entry.start_offset < Offset::new(5)));
    cache.truncate_from_start(Offset::new(3));
    cache.assign(LeaderEpoch::new(7), Offset::new(9));
}

/// Parses `partition.metadata`, `meta.properties` and the clean-shutdown marker.
pub fn metadata(data: &[u8]) {
    if let Ok(metadata) = PartitionMetadata::parse(data) {
        assert_eq!(PartitionMetadata::parse(metadata.to_text().as_bytes()).unwrap(), metadata);
    }
    if let Ok(meta) = MetaProperties::parse(data) {
        assert_eq!(MetaProperties::parse(meta.to_text().as_bytes()).unwrap(), meta);
    }
    if let Ok(properties) = Properties::parse(data) {
        let again = Properties::parse(properties.to_text().as_bytes()).unwrap();
        assert!(again.iter().eq(properties.iter()), "{properties:?} {again:?}");
    }
    let marker = CleanShutdown::parse(data);
    assert_eq!(CleanShutdown::parse(marker.to_json().as_bytes()), marker);
}
