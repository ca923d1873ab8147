//! Moves the end of a partition that compaction or retention has changed since the cut.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use alluvium_log_manager::Offset;
use alluvium_log_manager::node::TopicConfig;
use alluvium_record_format::ProducerId;

use super::tail::Tail;
use super::{Cut, End, file_id};
use crate::archive::source::{LocalSegment, may_compact};
use crate::archive::{ArchiveError, Result};

impl End {
    /// Returns the cut's offset, or a later one if the source no longer has the log as it was then.
    pub(in crate::archive) fn reachable(
        &self,
        dir: &Path,
        segments: &[LocalSegment],
        config: Option<&TopicConfig>,
    ) -> Offset {
        let Some((first, active)) = segments.first().zip(segments.last()) else {
            return self.offset;
        };
        // Without compaction, only retention deletes the first segments.
        let from = if may_compact(config) { Offset::default() } else { first.offsets.start };
        let before = self.files.range(from..).map(|it| (*it.0, *it.1));
        let now = segments.iter().map(|it| (it.offsets.start, file_id(&it.path)));
        if before.take_while(|it| it.0 < self.offset).eq(now.take_while(|it| it.0 < self.offset)) {
            return first.offsets.start.max(self.offset);
        }
        // The cleaner may have removed a value because of any record in a sealed segment. That
        // record is visible only once its own and all earlier transactions have their markers.
        let sealed = active.offsets.start;
        let Some(tail) = Tail::replay(dir, sealed) else { return Offset::MAX };
        let needed = tail.outcomes().filter(|it| it.offsets.start < sealed);
        needed.map(|it| it.offsets.end).fold(sealed.max(self.offset), Ord::max)
    }

    /// Returns the producers that have a commit marker between the cut and `end`.
    pub(in crate::archive) fn late_commits(
        &self,
        dir: &Path,
        end: Offset,
    ) -> Result<BTreeSet<ProducerId>> {
        if end <= self.offset {
            return Ok(BTreeSet::new());
        }
        let tail =
            Tail::replay(dir, self.offset).ok_or_else(|| ArchiveError::Changed(dir.into()))?;
        Ok(self.commits_in(&tail, end).collect())
    }

    fn commits_in(&self, tail: &Tail, end: Offset) -> impl Iterator<Item = ProducerId> {
        let late =
            tail.outcomes().filter(move |it| self.offset < it.offsets.end && it.offsets.end <= end);
        late.filter(|it| !it.is_abort).map(|it| it.producer)
    }

    /// Returns the producers that may commit after the cut, or `None` if the log is unreadable.
    fn late_producers(&self, dir: &Path) -> Option<BTreeSet<ProducerId>> {
        let tail = Tail::replay(dir, self.offset)?;
        let open = tail.pending().map(|it| it.producer).chain(self.pending.iter().copied());
        Some(self.commits_in(&tail, Offset::MAX).chain(open).collect())
    }
}

impl Cut {
    /// Returns each partition with a late commit whose producer has also written to another one.
    pub(in crate::archive) fn late_splits<'a>(
        &self,
        late_commits: impl Iterator<Item = (&'a Path, &'a BTreeSet<ProducerId>)>,
    ) -> Vec<(&'a Path, ProducerId)> {
        let mut read = BTreeMap::new();
        let splits = late_commits.filter_map(|(own, producers)| {
            let shared = producers.iter().find(|producer| {
                self.ends.iter().filter(|it| it.0 != own).any(|(dir, end)| {
                    let late = read.entry(dir).or_insert_with(|| end.late_producers(dir));
                    late.as_ref().is_none_or(|it| it.contains(producer))
                })
            });
            Some((own, *shared?))
        });
        splits.collect()
    }
}
