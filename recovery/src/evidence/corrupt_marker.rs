//! Empty files that name the segments with known corruption:
//! `docs/internals/recovery.md#keeping-corruption`.

use alluvium_record_format::Offset;
use alluvium_segment::files;

/// Returns the name of the corruption marker of the segment at `base`. Kafka ignores such a file.
#[must_use]
pub fn marker_name(base: Offset) -> String {
    format!("{}{:020}", files::CORRUPT_PREFIX, base.get())
}

/// Returns the base offset in the name of a corruption marker.
pub(crate) fn parse_marker(name: &str) -> Option<Offset> {
    let base = Offset::new(name.strip_prefix(files::CORRUPT_PREFIX)?.parse().ok()?);
    (marker_name(base) == name).then_some(base)
}
