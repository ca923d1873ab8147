//! Finds the offsets that a partition has lost.

use alluvium_log::MissingOffsets;
use alluvium_log::hosting::DirGaps;
use alluvium_node::TopicConfig;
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
        if self.suffixed.iter().any(|(name, _)| name.suffix == Suffix::Swap) {
            return Ok(Vec::new());
        }
        let bases = self.logs().map(|(files, _)| files.base).collect();
        let gaps = DirGaps::new(self.location.clone(), config);
        let mut missing = gaps.missing(bases)?;
        if !self.is_live {
            missing.extend(gaps.missing_tail(|| self.end_offset())?);
        }
        Ok(missing)
    }
}
