//! Compares rebuilt indexes with the files that Kafka wrote.

use std::collections::BTreeSet;
use std::path::Path;

use alluvium_log_manager::node::Node;
use alluvium_record_format::{Entries, Entry, Offset, Position};
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::Io;
use alluvium_sparse_index::{BatchInfo, BuiltIndexes, IndexBuilder};
use anyhow::{Context, Result};
use fs_err as fs;
use xtask::workspace::{entries, name};
use xtask_rig::tally::{Tally, same_bytes};

/// Compares both indexes of every segment in `disk`.
///
/// A rebuild cannot reproduce the indexes of a segment that grew across a broker restart: shutdown
/// adds a time index entry and startup resets the index interval. The exception is a segment that
/// Kafka recovered, which the recovery point checkpoint in `unclean` identifies.
pub(super) fn check(
    disk: &Path,
    unclean: Option<&Path>,
    node: &Node,
    tally: &mut Tally,
) -> Result<()> {
    let recovered_from = match unclean {
        Some(unclean) => {
            OffsetCheckpoint::read(&Io::new(), CheckpointKind::RecoveryPoint, unclean)?
        }
        None => OffsetCheckpoint::default(),
    };
    for partition in entries(disk)?.into_iter().filter(|path| path.is_dir()) {
        let text = name(&partition);
        let topic = text.rsplit_once('-').map_or(&*text, |(topic, _)| topic);
        let interval = node.topic_config(topic).config().index_interval_bytes();
        let recovered_from = partition_key(&text).and_then(|key| recovered_from.offset(&key));
        for log in xtask::workspace::segments(&partition)? {
            let what = format!("{}/{text}/{}", name(disk), name(&log));
            match rebuild(&log, interval) {
                Ok(built) => {
                    let may_differ = built.grew_after_restart && !built.ends_above(recovered_from);
                    compare_both(&log, &what, &built.indexes, may_differ, tally);
                }
                Err(error) => tally.check(&format!("indexes rebuilt from {what}"), Err(error)),
            }
        }
    }
    Ok(())
}

fn compare_both(log: &Path, what: &str, built: &BuiltIndexes, may_differ: bool, tally: &mut Tally) {
    for (kind, ours) in [("index", &built.offset_index), ("timeindex", &built.time_index)] {
        let what = format!("{kind} rebuilt from {what}");
        match compare(log, kind, ours) {
            Err(_) if may_differ => {
                tally.skip(&what, "the segment grew after a restart and was not recovered");
            }
            result => tally.check(&what, result),
        }
    }
}

fn partition_key(text: &str) -> Option<TopicPartition> {
    let (topic, number) = text.rsplit_once('-')?;
    Some(TopicPartition::new(topic, number.parse().ok()?))
}

/// The indexes rebuilt from one segment.
struct Rebuilt {
    indexes: BuiltIndexes,
    next_offset: Offset,
    grew_after_restart: bool,
}

impl Rebuilt {
    /// Returns whether recovery from `point` scanned the segment.
    fn ends_above(&self, point: Option<Offset>) -> bool {
        point.is_some_and(|point| self.next_offset > point)
    }
}

fn rebuild(log: &Path, interval_bytes: u32) -> Result<Rebuilt> {
    let bytes = fs::read(log)?;
    let base =
        name(log).trim_end_matches(".log").parse().context("the segment name is not an offset")?;
    let mut next_offset = Offset::new(base);
    let mut builder = IndexBuilder::new(next_offset, interval_bytes);
    let mut epochs = BTreeSet::new();
    for entry in Entries::new(&bytes, Position::new(0)) {
        if let Entry::Batch(batch) = entry? {
            builder.push(BatchInfo::from_header(batch.header(), batch.position()))?;
            next_offset = batch.header().next_offset();
            // A restarted broker has a new leader epoch.
            epochs.insert(batch.header().leader_epoch());
        }
    }
    let grew_after_restart = epochs.len() > 1;
    Ok(Rebuilt { indexes: builder.finish()?, next_offset, grew_after_restart })
}

fn compare(log: &Path, kind: &str, ours: &[u8]) -> Result<()> {
    let path = log.with_extension(kind);
    let mut theirs = fs::read(&path)?;
    let entry = if kind == "index" { OFFSET_ENTRY } else { TIME_ENTRY };
    let mut ours = ours;
    if let Some(used) = before_padding(&theirs, entry) {
        // An untrimmed index means that the segment was never closed, so the final time index entry
        // may be missing.
        theirs.truncate(used);
        if kind == "timeindex" && ours.len() == used + entry {
            ours = &ours[..used];
        }
    }
    same_bytes(ours, &theirs)
}

const OFFSET_ENTRY: usize = 8;
const TIME_ENTRY: usize = 12;

/// Returns the length before the zero padding, if any. No real entry is all zeros.
fn before_padding(bytes: &[u8], entry: usize) -> Option<usize> {
    let used = bytes.chunks_exact(entry).position(|entry| entry.iter().all(|&byte| byte == 0))?;
    let used = used * entry;
    bytes[used..].iter().all(|&byte| byte == 0).then_some(used)
}
