//! Fixes the end offsets of a run, so that it has all commit markers of a transaction or none.
//!
//! A broker writes the markers one after another, so no instant has that property. The cut starts
//! at the current ends, and moves past each marker that may belong to a commit inside it.

mod overtaken;
mod tail;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use alluvium_log_manager::Offset;
use alluvium_log_manager::metadata::InternalLog;
use alluvium_log_manager::node::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_record_format::ProducerId;

use self::tail::{Tail, Transaction};
use super::BackupRun;

/// The longest wait for outstanding markers.
const PATIENCE: Duration = Duration::from_secs(3);

/// The same for a directory that is neither locked nor growing.
const IDLE_PATIENCE: Duration = Duration::from_millis(100);

/// The end offsets of a node's partitions for one [`BackupRun`].
#[derive(Clone, Debug, Default)]
pub struct Cut {
    ends: BTreeMap<PathBuf, End>,
    splits: Vec<SplitTransaction>,
}

/// A transaction that is open at a [`Cut`], and may have been committed in another partition.
#[derive(Clone, Debug)]
pub(super) struct SplitTransaction {
    /// The directory of the partition that lacks the marker.
    pub(super) partition: PathBuf,
    /// The producer.
    pub(super) producer_id: ProducerId,
    /// The transaction's first offset in that partition.
    pub(super) first_offset: Offset,
}

/// The end of one partition.
#[derive(Clone, Debug)]
pub(super) struct End {
    pub(super) offset: Offset,
    pub(super) has_transactions: bool,
    /// The producers whose transactions are undecided at the cut.
    pending: BTreeSet<ProducerId>,
    /// The segments before the cut, by base offset.
    files: BTreeMap<Offset, FileId>,
}

type FileId = Option<(u64, Option<SystemTime>)>;

fn file_id(path: &Path) -> FileId {
    fs::metadata(path).ok().map(|it| (it.ino(), it.created().ok()))
}

impl Cut {
    /// Reads the end of each partition, and waits up to three seconds for outstanding markers.
    ///
    /// An unreadable partition gets no end, and its backup reports the cause.
    #[must_use]
    pub fn take(node: &Node, partitions: &[Partition]) -> Self {
        let mut partitions: Vec<_> =
            partitions.iter().map(|it| (BackupRun::order(it.topic()), it)).collect();
        // The coordinators' state must be at least as new as the copied logs.
        partitions.retain(|it| it.0 < 2);
        partitions.sort_by_key(|it| it.0);
        let scans = may_have_transactions(node);
        let mut tails: Vec<_> = partitions.iter().map(|it| Tail::new(it.1, scans)).collect();
        let mut clock = 0;
        let mut refresh = |tails: &mut [Tail]| {
            let mut has_grown = false;
            for tail in tails {
                clock += 1;
                has_grown |= tail.refresh(clock);
            }
            has_grown
        };
        // The first pass reads whole segments, so a second one brings the ends closer in time.
        refresh(&mut tails);
        let mut is_live = refresh(&mut tails) || partitions.iter().any(|it| it.1.is_live);
        for tail in &mut tails {
            tail.include(tail.end);
        }
        let began = Instant::now();
        let splits = loop {
            // A transaction's records precede its markers, so this finds all of its partitions.
            is_live |= refresh(&mut tails);
            let doubts = doubts(&tails);
            if doubts.is_empty() || began.elapsed() > if is_live { PATIENCE } else { IDLE_PATIENCE }
            {
                break doubts;
            }
            if doubts.iter().all(|it| it.transaction.end().is_none()) {
                std::thread::sleep(Duration::from_micros(200));
            }
            for doubt in doubts {
                tails[doubt.tail].include(doubt.transaction.end().unwrap_or_default());
            }
        };
        let splits = splits.into_iter().filter(|it| it.is_likely).map(|it| SplitTransaction {
            partition: tails[it.tail].dir.clone(),
            producer_id: it.transaction.producer,
            first_offset: it.transaction.first_offset,
        });
        let splits = splits.collect();
        let ends =
            tails.into_iter().zip(partitions).filter_map(|(it, (order, _))| it.finish(order > 0));
        Self { ends: ends.collect(), splits }
    }

    /// Returns the transactions whose marker did not arrive in time.
    #[must_use]
    pub(super) fn splits(&self) -> &[SplitTransaction] {
        &self.splits
    }

    pub(super) fn end(&self, dir: &Path) -> Option<&End> {
        self.ends.get(dir)
    }
}

/// Returns false for a registered broker whose cluster has never had a transaction coordinator.
fn may_have_transactions(node: &Node) -> bool {
    let log = node.metadata_log().filter(|it| it.problems().is_empty());
    log.zip(node.node_id()).is_none_or(|(log, id)| {
        let image = log.image();
        image.broker(id).is_none() || image.topic(InternalLog::TransactionState.topic()).is_some()
    })
}

/// A transaction that ends after the cut, and is not known to follow the commits inside it.
struct Doubt {
    tail: usize,
    transaction: Transaction,
    /// False if the timestamps say that it follows them. A client sets those, so they prove
    /// nothing.
    is_likely: bool,
}

fn doubts(tails: &[Tail]) -> Vec<Doubt> {
    let mut commits = BTreeMap::<_, Vec<_>>::new();
    for (index, tail) in tails.iter().enumerate() {
        for (producer, marker) in &tail.commits {
            commits.entry(producer).or_default().push((index, marker));
        }
    }
    let mut found = Vec::new();
    for (index, tail) in tails.iter().enumerate() {
        let mut seen = BTreeSet::new();
        for it in tail.pending().filter(|it| seen.insert(it.producer)) {
            let others = commits.get(&it.producer).into_iter().flatten().filter(|it| it.0 != index);
            let mut unordered =
                others.map(|it| it.1).filter(|marker| !it.follows(marker)).peekable();
            if unordered.peek().is_some() {
                let is_likely = unordered.any(|marker| it.may_predate(marker));
                found.push(Doubt { tail: index, transaction: *it, is_likely });
            }
        }
    }
    found
}
