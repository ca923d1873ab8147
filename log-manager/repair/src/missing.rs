//! Finds the offsets that a partition has lost.

use alluvium_log::hosting::DirGaps;
use alluvium_log::read::MissingOffsets;
use alluvium_node::TopicConfig;
use alluvium_record_format::Offset;
use alluvium_segment::Suffix;

use crate::{Partition, RepairError};

impl Partition {
    /// Returns the ranges that missing, emptied or truncated segment files have left, in order.
    ///
    /// Reads the end of every sealed segment. Without `config`, the topic config is looked up in
    /// the partition's log directory. Returns nothing during an unfinished segment swap.
    pub fn missing_offsets(
        &self,
        config: Option<&TopicConfig>,
    ) -> Result<Vec<MissingOffsets>, RepairError> {
        self.missing_before(config, None)
    }

    /// Like [`missing_offsets`](Self::missing_offsets), but checks only the segments before the
    /// base offset `limit`, if there is one.
    pub(crate) fn missing_before(
        &self,
        config: Option<&TopicConfig>,
        limit: Option<Offset>,
    ) -> Result<Vec<MissingOffsets>, RepairError> {
        if self.suffixed.iter().any(|(name, _)| name.suffix == Suffix::Swap) {
            return Ok(Vec::new());
        }
        let bases = self.logs().map(|(files, _)| files.base);
        let bases = bases.filter(|base| limit.is_none_or(|limit| *base < limit)).collect();
        let gaps = DirGaps::new(self.location.clone(), config);
        let mut missing = gaps.missing(bases)?;
        if limit.is_none() && !self.is_live {
            missing.extend(gaps.missing_tail(|| self.end_offset())?);
        }
        Ok(missing)
    }
}
