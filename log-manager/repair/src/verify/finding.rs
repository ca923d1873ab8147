//! The kinds of findings, with their codes, meanings and remedies.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// Data is lost or would mislead a reader.
    Damage,
    /// Unusual but valid.
    Note,
}

impl Severity {
    /// Returns the stable name used in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Damage => "damage",
            Self::Note => "note",
        }
    }
}

/// Declares the kinds: variant, code, severity, meaning, advice.
macro_rules! kinds {
    ($($variant:ident $code:literal $severity:ident $meaning:literal $advice:tt)*) => {
        /// The type of a finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum FindingKind { $(#[doc = $meaning] $variant),* }

        impl FindingKind {
            /// All kinds, in documentation order.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the stable code used in reports.
            #[must_use]
            pub const fn code(self) -> &'static str {
                match self { $(Self::$variant => $code),* }
            }

            /// Returns the severity.
            #[must_use]
            pub const fn severity(self) -> Severity {
                match self { $(Self::$variant => Severity::$severity),* }
            }

            /// Returns a description of the problem.
            #[must_use]
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $meaning),* }
            }

            /// Returns the remedy.
            #[must_use]
            pub const fn advice(self) -> &'static str {
                match self { $(Self::$variant => $advice),* }
            }
        }
    };
}

const SALVAGE: &str = "\
     Stop the broker and restore the partition from another replica. Without one, run `alluvium \
     salvage PARTITION --replace`, then delete the -stray directory that it leaves.";
const FIX_PRODUCER: &str = "\
     Fix the producer that wrote the batch. To remove the batch, stop the broker and run `alluvium \
     salvage PARTITION --replace`, then delete the -stray directory that it leaves.";
const REINDEX: &str = "Stop the broker and run `alluvium reindex PARTITION`.";
const OPTIONAL_REINDEX: &str =
    "No action is needed. `alluvium reindex --force PARTITION` rewrites the index.";
const AT_STARTUP: &str =
    "No action is needed. Broker startup or `alluvium recover PARTITION` removes it.";
const NO_ACTION: &str = "No action is needed.";

kinds! {
    BatchBroken "batch-broken" Damage
        "A batch should start at this position, but its length or magic byte is invalid."
        SALVAGE
    TornTail "torn-tail" Damage
        "The file ends in the middle of a batch, typically after a crash during a write."
        "Stop the broker and run `alluvium recover PARTITION` to truncate the tail. If the file \
         is not the last segment, follow the remedy for batch-broken instead."
    ZeroTail "zero-tail" Damage
        "Zeros follow the last batch: untrimmed preallocation, or blocks lost in a power failure."
        "Stop the broker and run `alluvium recover PARTITION`. If the file is not the last \
         segment, follow the remedy for batch-broken instead."
    BatchCrc "batch-crc" Damage
        "A batch does not match its checksum, so it changed after it was written. Consumers fail \
         at these offsets. The disk may be failing."
        SALVAGE
    BatchPayload "batch-payload" Damage
        "The checksum is valid, but the records cannot be decompressed or parsed: the producer \
         sent a malformed batch. Consumers must seek past it."
        FIX_PRODUCER
    BatchCount "batch-count" Damage
        "A batch has a payload but a record count of 0. Consumers silently skip it."
        FIX_PRODUCER
    RecordOffsets "record-offsets" Note
        "Record offsets decrease, repeat or leave the range of their batch. Kafka accepts this \
         from producers in uncompressed batches."
        NO_ACTION
    BatchOrder "batch-order" Damage
        "A batch overlaps the previous batch or is outside its segment's offset range. The \
         checksum does not cover the base offset."
        SALVAGE
    BatchEpoch "batch-epoch" Damage
        "A batch's leader epoch decreases or contradicts leader-epoch-checkpoint. The checksum \
         does not cover the epoch."
        SALVAGE
    ControlRecord "control-record" Damage
        "A control batch holds an invalid control record."
        SALVAGE
    SegmentSize "segment-size" Damage
        "A segment is larger than 2 GiB. Kafka cannot open it."
        "Stop the broker and restore the partition from another replica."
    IndexEntry "index-entry" Damage
        "An offset index entry does not match the position and offsets of a batch."
        REINDEX
    IndexOld "index-old-style" Note
        "Index entries follow the convention of brokers before Kafka 4.1. Lookups work."
        OPTIONAL_REINDEX
    IndexLength "index-length" Damage
        "The size of an index is not a multiple of its entry size, or exceeds any valid index."
        REINDEX
    IndexPadding "index-padding" Note
        "An index of a sealed segment still has its zero padding. Lookups work but are slower."
        OPTIONAL_REINDEX
    IndexMissing "index-missing" Note
        "A segment has no offset index or no time index. Kafka rebuilds a missing offset index at \
         startup."
        REINDEX
    IndexOrphan "index-orphan" Note
        "An index has no matching .log file."
        AT_STARTUP
    TimeIndexEntry "time-index-entry" Damage
        "A time index entry is missing, or does not point to the first batch that reached its \
         timestamp."
        REINDEX
    TimeIndexEnd "time-index-end" Damage
        "The time index of a sealed segment does not end with the segment's largest timestamp. \
         Retention and lookups by time rely on that entry."
        REINDEX
    TxnIndexEntry "txn-index-entry" Damage
        "A transaction index entry is wrong or missing, so read_committed consumers may see \
         aborted records."
        "Stop the broker and run `alluvium reindex PARTITION`. Do not delete the .txnindex file: \
         Kafka does not rebuild it, and aborted records become visible."
    Snapshot "snapshot" Damage
        "A producer snapshot is corrupt. Kafka falls back to the previous one."
        "Stop the broker, delete the file, then run `alluvium recover PARTITION` to rebuild the \
         producer state."
    SnapshotAhead "snapshot-ahead" Note
        "A producer snapshot is past the log end offset."
        AT_STARTUP
    EpochFile "epoch-file" Damage
        "leader-epoch-checkpoint is corrupt, or its epochs or offsets are out of order."
        "Stop the broker, delete the file, then run `alluvium recover PARTITION` to rebuild it. \
         For a tiered partition, copy the file from another replica instead."
    EpochAhead "epoch-ahead" Note
        "leader-epoch-checkpoint lists an epoch that starts past the log end offset."
        AT_STARTUP
    Metadata "metadata" Damage
        "partition.metadata or meta.properties is corrupt, empty or missing. The broker does not \
         start."
        "Rewrite the file. kafka-topics.sh --describe shows topic IDs; the node's other log \
         directories have the cluster ID and node ID."
    StoredConfig "stored-config" Damage
        "alluvium-config.properties is corrupt or invalid. Nothing is deleted or compacted."
        "Correct its values and delete its checksum line, or set the topic's config again."
    MetadataLog "metadata-log" Damage
        "The KRaft metadata cannot be loaded: a snapshot is missing or corrupt, or the log has a \
         gap. The node does not start."
        "Stop the node and restore the metadata log's segments and .checkpoint snapshots from \
         another controller. Keep this node's quorum-state file."
    Checkpoint "checkpoint" Damage
        "An offset checkpoint file of the log directory is corrupt."
        "Stop the broker and delete the file. Without recovery points, startup may scan all logs. \
         Without log start offsets, deleted records in each first segment become visible again."
    CheckpointAhead "checkpoint-ahead" Damage
        "A checkpointed offset is past the log end offset: flushed or replicated records are \
         missing. Suspect the disk or an incomplete copy."
        "Stop the broker and restore the partition from another replica. To accept the loss \
         instead, run `alluvium recover PARTITION` and `alluvium reindex PARTITION`."
    LogStart "log-start" Damage
        "The log start offset is past the log end offset. Kafka would delete all segments of the \
         partition at startup."
        "Stop the broker and restore the partition from another replica, or set its offset in \
         log-start-offset-checkpoint to 0."
    CheckpointStranger "checkpoint-stranger" Note
        "A checkpoint lists a partition that is not in the log directory."
        "No action is needed if the partition was deleted or moved. Otherwise restore the \
         partition from another replica."
    Name "name" Damage
        "A directory is not named like a partition, or a file looks like a segment file but is \
         not one. Kafka may fail to start."
        "Move it out of the log directory."
    LeftOver "left-over" Note
        "An interrupted compaction or segment split left a .cleaned or .swap file."
        "Stop the broker and run `alluvium recover PARTITION`, which validates a .swap file before \
         it replaces a segment."
    OffsetsMissing "offsets-missing" Damage
        "A segment file is missing, empty or truncated, and compaction does not explain the gap. \
         Consumers silently skip the lost records."
        SALVAGE
    OffsetsUnflushed "offsets-unflushed" Note
        "Records that were not known to be flushed are missing after an unclean shutdown, but \
         later segments exist."
        "If there was no power failure, restore the missing segment. Otherwise broker startup or \
         `alluvium recover PARTITION` accepts the gap."
    UnfinishedRestore "unfinished-restore" Damage
        "A restore is running or has not finished, so partitions may be missing. Kafka does not \
         start."
        "Run the same `alluvium restore` again. To do without the partitions in the directory's \
         `pending` file, delete the directory."
}

/// A problem in a file or directory.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Finding {
    /// The type of problem.
    pub kind: FindingKind,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The position in the file, if applicable.
    pub byte: Option<u64>,
    /// The values involved.
    pub detail: String,
}

/// An ordered list of findings, capped per kind and file.
#[derive(Debug, Default)]
pub(super) struct Findings {
    kept: Vec<Finding>,
    counts: Vec<(FindingKind, PathBuf, u64)>,
}

/// The number of findings kept per kind and file. Further ones are only counted.
const MAX_PER_KIND: u64 = 1_000;

impl Findings {
    /// Adds a finding.
    pub(super) fn add(
        &mut self,
        kind: FindingKind,
        path: &Path,
        byte: impl Into<Option<u64>>,
        detail: impl Display,
    ) {
        if self.count(kind, path) <= MAX_PER_KIND {
            let (path, byte, detail) = (path.to_path_buf(), byte.into(), detail.to_string());
            self.kept.push(Finding { kind, path, byte, detail });
        }
    }

    /// Returns whether a concurrent write could explain any finding.
    pub(super) fn may_be_transient(&self) -> bool {
        use FindingKind::{IndexOld, Name, RecordOffsets};
        self.kept.iter().any(|found| !matches!(found.kind, IndexOld | Name | RecordOffsets))
    }

    /// Keeps the findings that an earlier check made at the same position.
    pub(super) fn keep_common(&mut self, earlier: &Self) {
        let same =
            |a: &Finding, b: &Finding| (a.byte, a.kind, &a.path) == (b.byte, b.kind, &b.path);
        self.kept.retain(|found| earlier.kept.iter().any(|old| same(found, old)));
        let kept = &self.kept;
        self.counts
            .retain(|(kind, path, _)| kept.iter().any(|it| it.kind == *kind && it.path == *path));
    }

    /// Returns the findings, followed by the counts of omitted ones.
    ///
    /// A corrupt index has one remedy, so its first finding stands for all.
    pub(super) fn into_vec(mut self) -> Vec<Finding> {
        use FindingKind::{IndexEntry, IndexLength, TimeIndexEnd, TimeIndexEntry, TxnIndexEntry};
        let is_index = |kind| {
            matches!(kind, IndexEntry | IndexLength | TimeIndexEnd | TimeIndexEntry | TxnIndexEntry)
        };
        let mut indexes = BTreeMap::<_, u64>::new();
        for (_, path, count) in self.counts.extract_if(.., |it| is_index(it.0)) {
            *indexes.entry(path).or_default() += count;
        }
        self.kept.retain_mut(|it| {
            let count = if is_index(it.kind) { indexes.remove(&it.path) } else { Some(1) };
            if let Some(count @ 2..) = count {
                it.detail = format!("{}; the first of {count} faults in this index", it.detail);
            }
            count.is_some()
        });
        let more = self.counts.into_iter().filter_map(|(kind, path, count)| {
            let left_out = count.checked_sub(MAX_PER_KIND).filter(|count| *count > 0)?;
            let detail = format!("and {left_out} more of this kind");
            Some(Finding { kind, path, byte: None, detail })
        });
        self.kept.into_iter().chain(more).collect()
    }

    /// Increments and returns the count for a kind and file.
    fn count(&mut self, kind: FindingKind, path: &Path) -> u64 {
        let same = |old: &&mut (FindingKind, PathBuf, u64)| old.0 == kind && old.1 == path;
        if let Some((_, _, count)) = self.counts.iter_mut().find(same) {
            *count += 1;
            return *count;
        }
        self.counts.push((kind, path.to_path_buf(), 1));
        1
    }
}
