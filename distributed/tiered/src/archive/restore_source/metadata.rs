//! Reads the metadata log of a run, with the node's place in the quorum.

use std::collections::BTreeSet;
use std::path::Path;

use alluvium_log_manager::repair::{LogFile, Partition, Scanner};
use alluvium_log_manager::{MetadataLog, Timestamp};
use alluvium_record_format::{ControlRecord, Entry};
use alluvium_segment::files;

use crate::Bucket;
use crate::archive::identity::known_voters;
use crate::archive::{BackupRun, Result};

/// An intact metadata log.
#[derive(Debug)]
pub(crate) struct SavedMetadata {
    pub(crate) log: MetadataLog,
    pub(crate) node_id: Option<i32>,
    /// The node IDs of the static or dynamic quorum.
    pub(crate) voters: BTreeSet<i32>,
    /// The time of the last batch. An idle controller writes two per second, so this shows when the
    /// node was last part of its cluster.
    pub(crate) last_write: Option<Timestamp>,
}

impl SavedMetadata {
    pub(super) fn read(run: &BackupRun, bucket: &Bucket) -> Result<Option<Self>> {
        let Some(scratch) = run.download_metadata(bucket)? else { return Ok(None) };
        Self::of_dir(&scratch.path().join(files::METADATA_LOG), run.node_id)
    }

    pub(crate) fn of_dir(dir: &Path, node_id: Option<i32>) -> Result<Option<Self>> {
        let (log, voters) = (MetadataLog::read(dir), known_voters(dir, node_id));
        if !log.problems().is_empty() {
            return Ok(None);
        }
        let mut saved = Self { log, node_id, voters, last_write: None };
        let partition = Partition::read(dir)?;
        let others = partition.others.iter().map(|it| &it.path);
        let snapshot =
            others.filter(|it| it.extension().is_some_and(|it| it == "checkpoint")).max();
        for path in snapshot.into_iter().chain(partition.logs().map(|it| &it.1.path)) {
            saved.scan(path)?;
        }
        Ok(Some(saved))
    }

    fn scan(&mut self, path: &Path) -> Result<()> {
        let mut scanner = Scanner::new(&LogFile::open(path)?, 0);
        while let Some(head) = scanner.next_head()? {
            self.last_write = head.max_timestamp;
            if head.header.is_some_and(|it| it.attributes().is_control())
                && let Some(voters) = scanner.entry(&head)?.ok().as_ref().and_then(dynamic_voters)
            {
                self.voters = voters;
            }
        }
        Ok(())
    }
}

fn dynamic_voters(entry: &Entry<'_>) -> Option<BTreeSet<i32>> {
    let Entry::Batch(batch) = entry else { return None };
    batch.records().ok()?.flatten().find_map(|it| {
        match ControlRecord::parse(it.key(), it.value()) {
            Ok(ControlRecord::KRaftVoters(it)) => {
                Some(it.voters.iter().map(|it| it.voter_id).collect())
            }
            _ => None,
        }
    })
}
