//! Lock that serializes retention, compaction swaps and truncation.

/// Held while sealed segments change. Appends and rolls only extend the list, so they run
/// concurrently with the renames and syncs of retention and compaction.
///
/// Lock order: layout, flush, writer.
#[derive(Debug, Default)]
pub(super) struct Layout;
