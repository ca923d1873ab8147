//! The ledger's list of the segments that compaction has left.

use std::ops::Range;
use std::sync::Arc;

use alluvium_record_format::Offset;

/// The sealed segments that a log must have where gaps are valid: `docs/format/gaps.md#manifest`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::partial_pub_fields, reason = "the entries must stay sorted")]
pub struct Manifest {
    /// A cleaner checkpoint above this offset shows that another program has compacted the log.
    pub cleaned_below: Offset,
    entries: Arc<[ManifestEntry]>,
}

/// One sealed segment. Two versions of a segment differ in their size or their next offset.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ManifestEntry {
    /// The range from its base offset to that of the following segment.
    pub offsets: Range<Offset>,
    /// The size of its log file.
    pub size_bytes: u32,
    /// The offset after its last batch.
    pub next_offset: Offset,
}

impl Manifest {
    /// The most entries that keep the ledger within the size limit of its reader.
    pub const MAX_ENTRIES: usize = 1000;

    /// Returns the entries that overlap `offsets`, in order.
    pub fn overlapping(&self, offsets: Range<Offset>) -> impl Iterator<Item = &ManifestEntry> {
        let first = self.entries.partition_point(|it| it.offsets.end <= offsets.start);
        self.entries.iter().skip(first).take_while(move |it| it.offsets.start < offsets.end)
    }

    /// Returns the end of the last entry.
    #[must_use]
    pub fn end_offset(&self) -> Option<Offset> {
        self.entries.last().map(|it| it.offsets.end)
    }

    /// Returns whether `other` is a clone of this manifest, and no entry has changed since.
    #[must_use]
    pub fn is_same_version(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.entries, &other.entries)
    }

    /// Adds entries that overlap no others. Drops the oldest above [`Self::MAX_ENTRIES`].
    pub fn add(&mut self, mut entries: Vec<ManifestEntry>) {
        entries.extend_from_slice(&self.entries);
        entries.sort_by_key(|it| it.offsets.start);
        self.entries = entries.split_off(entries.len().saturating_sub(Self::MAX_ENTRIES)).into();
    }

    /// Removes the entries for which `stays` returns `false`.
    pub fn retain(&mut self, stays: impl Fn(&ManifestEntry) -> bool) {
        self.entries = self.entries.iter().filter(|it| stays(it)).cloned().collect();
    }

    /// Removes the entries that overlap `offsets`.
    pub fn remove(&mut self, offsets: Range<Offset>) {
        self.retain(|it| it.offsets.end <= offsets.start || it.offsets.start >= offsets.end);
    }

    pub(super) fn parse(cleaned_below: &str, entries: &str) -> Self {
        let cleaned_below = Offset::new(cleaned_below.parse().unwrap_or(0));
        let mut manifest = Self { cleaned_below, ..Self::default() };
        manifest.add(entries.split(',').filter_map(ManifestEntry::parse).collect());
        manifest
    }

    pub(super) fn encode_entries(&self) -> String {
        self.entries.iter().map(ManifestEntry::encode).collect::<Vec<_>>().join(",")
    }
}

impl ManifestEntry {
    /// Describes a segment.
    #[must_use]
    pub const fn new(offsets: Range<Offset>, size_bytes: u32, next_offset: Offset) -> Self {
        Self { offsets, size_bytes, next_offset }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(':');
        let base: i64 = fields.next()?.parse().ok()?;
        let mut offset = || base.checked_add(fields.next()?.parse().ok()?).map(Offset::new);
        let (next_offset, end) = (offset()?, offset()?);
        Some(Self::new(Offset::new(base)..end, fields.next()?.parse().ok()?, next_offset))
    }

    fn encode(&self) -> String {
        let base = self.offsets.start.get();
        let [next, end] =
            [self.next_offset, self.offsets.end].map(|it| it.get().saturating_sub(base));
        format!("{base}:{next}:{end}:{}", self.size_bytes)
    }
}
