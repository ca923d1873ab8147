//! The totals of a run, which show that the workload exercised what it claims to.

use std::fmt;

use alluvium_store::Durability;

/// The totals for one file system and durability mode.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) cuts: u64,
    /// The power cuts that were scheduled concurrently with opening the store.
    pub(super) cuts_at_startup: u64,
    /// The records of acknowledged appends and commits.
    pub(super) acknowledged: usize,
    /// The acknowledged records that were not synced and did not survive.
    pub(super) lost: usize,
    pub(super) committed: u64,
    pub(super) aborted: u64,
    /// The transactions that were open at a power cut.
    pub(super) open: u64,
    /// The records that compaction removed.
    pub(super) compacted: usize,
    /// The records that retention deleted.
    pub(super) expired: usize,
    /// The logs that recovered from a resume point.
    pub(super) resumed: u64,
}

impl Counts {
    /// Returns the kinds of work that have not occurred.
    pub(super) fn not_covered(&self, durability: Durability) -> Vec<&'static str> {
        let kinds = [
            ("committed transaction", self.committed > 0),
            ("aborted transaction", self.aborted > 0),
            ("open transaction", self.open > 0),
            ("compaction", self.compacted > 0),
            ("retention", self.expired > 0),
            ("recovery from a resume point", self.resumed > 0),
            // The control: without a loss here, the power cut does not discard unsynced writes.
            ("loss of buffered records", self.lost > 0 || durability == Durability::Synced),
        ];
        kinds.into_iter().filter(|(_, occurred)| !occurred).map(|(kind, _)| kind).collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cuts, cuts_at_startup, acknowledged, lost, .. } = self;
        let Self { committed, aborted, open, compacted, expired, resumed, .. } = self;
        write!(
            f,
            "{cuts} power cuts, {cuts_at_startup} at startup; {acknowledged} records \
             acknowledged, {lost} lost; {committed} transactions committed, {aborted} aborted, \
             {open} open; {compacted} records removed by compaction, {expired} by retention; \
             {resumed} logs recovered from a resume point"
        )
    }
}
