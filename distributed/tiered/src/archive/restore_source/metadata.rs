//! Reads the metadata log of a run, with the node's place in the quorum.

use std::collections::BTreeSet;
use std::path::Path;

use alluvium_log_manager::Timestamp;
use alluvium_log_manager::metadata::Message;
use alluvium_log_manager::node::MetadataLog;
use alluvium_log_manager::repair::{LogFile, Partition, Scanner};
use alluvium_record_format::{ControlRecord, Entry, Uuid};
use alluvium_segment::files;

use crate::Bucket;
use crate::archive::identity::known_voters;
use crate::archive::{BackupRun, Result, ScratchDir};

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
    /// Holds the files of `log`, if they were downloaded.
    _scratch: Option<ScratchDir>,
}

impl SavedMetadata {
    pub(super) fn read(run: &BackupRun, bucket: &Bucket) -> Result<Option<Self>> {
        let Some(scratch) = run.download_metadata(bucket)? else { return Ok(None) };
        let saved = Self::of_dir(&scratch.path().join(files::METADATA_LOG), run.node_id)?;
        Ok(saved.map(|it| Self { _scratch: Some(scratch), ..it }))
    }

    pub(crate) fn of_dir(dir: &Path, node_id: Option<i32>) -> Result<Option<Self>> {
        let (log, voters) = (MetadataLog::read(dir), known_voters(dir, node_id));
        if !log.problems().is_empty() {
            return Ok(None);
        }
        let mut saved = Self { log, node_id, voters, last_write: None, _scratch: None };
        saved.last_write = scan(dir, true, |key, value| saved.note_voters(key, value))?;
        Ok(Some(saved))
    }

    fn note_voters(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.voters = match ControlRecord::parse(key, value) {
            Ok(ControlRecord::KRaftVoters(it)) => it.voters.iter().map(|it| it.voter_id).collect(),
            Ok(ControlRecord::LeaderChange(it)) => it.voters.iter().map(|it| it.voter_id).collect(),
            _ => return,
        };
    }
}

/// Returns the topics whose deletion the metadata log in `dir` still records.
pub(crate) fn deleted_topics(dir: &Path) -> Result<BTreeSet<Uuid>> {
    let mut deleted = BTreeSet::new();
    scan(dir, false, |_, value| deleted.extend(value.and_then(deleted_topic)))?;
    Ok(deleted)
}

/// Visits the keys and values of either the control records or the others, in the newest snapshot
/// and the segments. Returns the time of the last batch.
fn scan(
    dir: &Path,
    is_control: bool,
    mut visit: impl FnMut(Option<&[u8]>, Option<&[u8]>),
) -> Result<Option<Timestamp>> {
    let (partition, mut last_write) = (Partition::read(dir)?, None);
    let others = partition.others.iter().map(|it| &it.path);
    let snapshot = others.filter(|it| it.extension().is_some_and(|it| it == "checkpoint")).max();
    for path in snapshot.into_iter().chain(partition.logs().map(|it| &it.1.path)) {
        let mut scanner = Scanner::new(&LogFile::open(path)?, 0);
        while let Some(head) = scanner.next_head()? {
            last_write = head.max_timestamp;
            if let Ok(Entry::Batch(batch)) = scanner.entry(&head)?
                && batch.header().attributes().is_control() == is_control
            {
                let records = batch.records().into_iter().flatten().flatten();
                records.for_each(|it| visit(it.key(), it.value()));
            }
        }
    }
    Ok(last_write)
}

fn deleted_topic(value: &[u8]) -> Option<Uuid> {
    let record = Message::decode_metadata(value).ok()?;
    (record.schema().name() == "RemoveTopicRecord").then(|| record.get("TopicId").ok())?
}
