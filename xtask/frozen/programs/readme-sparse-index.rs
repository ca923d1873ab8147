use alluvium_sparse_index::{Offset, OffsetEntry, OffsetIndex, OffsetIndexFile, Position};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::temp_dir().join(format!("example-{}", std::process::id()));
    std::fs::create_dir(&dir)?;
    let path = dir.join("00000000000000000100.index");
    let index = OffsetIndexFile::open_or_create(&path, Offset::new(100), 10 << 20)?;
    index.append(OffsetEntry::new(Offset::new(110), Position::new(4096)))?;
    index.append(OffsetEntry::new(Offset::new(125), Position::new(8192)))?;
    assert_eq!(index.lookup(Offset::new(124)).position, Position::new(4096));
    index.trim_to_valid_size()?;

    // A read-only tool parses the bytes instead.
    let bytes = std::fs::read(&path)?;
    assert_eq!(bytes.len(), 16);
    assert!(OffsetIndex::new(Offset::new(100), &bytes).iter().eq(index.iter()));
    Ok(std::fs::remove_dir_all(dir)?)
}
