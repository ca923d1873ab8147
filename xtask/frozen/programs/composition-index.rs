//! Indexes every hundredth line of a text, and finds a line through the reopened index.

use alluvium_sparse_index::{Offset, OffsetEntry, OffsetIndexFile, Position};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let open = || OffsetIndexFile::open_or_create(dir.path().join("lines"), Offset::new(0), 4096);

    let (index, mut text) = (open()?, String::new());
    for line in 0..1000 {
        // A lookup before the first entry returns the start of the text.
        if line > 0 && line % 100 == 0 {
            let position = Position::new(text.len().try_into()?);
            index.append(OffsetEntry::new(Offset::new(line), position))?;
        }
        text.extend([&line.to_string(), "\n"]);
    }
    index.flush()?;
    drop(index);

    let entry = open()?.lookup(Offset::new(742));
    let mut lines = text[entry.position.get().try_into()?..].lines();
    assert_eq!(lines.nth((742 - entry.offset.get()).try_into()?), Some("742"));
    Ok(())
}
