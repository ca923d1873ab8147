//! Repeats checks on a running broker, and keeps only the findings that persist.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::AtomicU64;

use alluvium_log::tasks::{Clock, SystemClock};
use alluvium_record_format::Offset;

use super::directory::Scanned;
use super::finding::Findings;
use super::segment::{self, SegmentFacts, SegmentJob};
use super::{directory, plan};
use crate::{Partition, RepairError, is_live, rechecks};

/// The age after which a sealed segment is no longer part of a roll or swap.
const SETTLED_SECONDS: i64 = 60;

/// The limit on rescans of one segment, which may be 2 GiB.
const MAX_RESCANS: usize = 4;

/// The inode, size and change time of each file of a segment.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

fn stamps(job: &SegmentJob) -> Stamps {
    let paths = [&job.index, &job.time_index, &job.txn_index].into_iter().flatten();
    let stamp = |file: fs::Metadata| (file.ino(), file.len(), file.ctime(), file.ctime_nsec());
    paths.chain([&job.log]).map(|path| fs::metadata(path).ok().map(stamp)).collect()
}

/// Checks a segment. The facts are `None` if the broker has deleted it.
pub(super) fn segment(
    job: &SegmentJob,
    progress: &AtomicU64,
) -> (Result<Option<SegmentFacts>, RepairError>, Findings) {
    let (mut job, mut findings) = (job.clone(), Findings::default());
    let mut seen = stamps(&job);
    let mut facts = segment::check(&job, progress, &mut findings);
    let (mut pauses, mut rescans) = (rechecks(), 0);
    // The lock can be invisible, as on some network mounts. A changed file also reveals a writer.
    while (facts.is_err() || findings.may_be_transient())
        && (rescans > 0 || stamps(&job) != seen || job.log.parent().is_some_and(is_live))
        && rescans < MAX_RESCANS
        && pauses.next().is_some()
    {
        let fresh = match plan::refresh(&job) {
            Ok(Some(fresh)) => fresh,
            Err(error) if job.log.exists() => return (Err(error), findings),
            _ => return (Ok(None), Findings::default()),
        };
        let now = stamps(&fresh);
        // Writes to a mapped index leave no stamp, so always rescan an active segment once.
        if fresh == job && now == seen && (rescans > 0 || (!job.is_active && facts.is_ok())) {
            let settled = SystemClock.now().get() / 1000 - SETTLED_SECONDS;
            if now.iter().all(|stamp| stamp.is_some_and(|(_, _, ctime, _)| ctime < settled)) {
                break;
            }
            continue;
        }
        let earlier = std::mem::take(&mut findings);
        let log_inode = |stamps: &Stamps| stamps.last().copied().flatten().map(|it| it.0);
        let is_comparable = facts.is_ok() && fresh == job && log_inode(&now) == log_inode(&seen);
        facts = segment::check(&fresh, &AtomicU64::new(0), &mut findings);
        if is_comparable {
            findings.keep_common(&earlier);
        }
        (job, seen, rescans) = (fresh, now, rescans + usize::from(is_comparable));
    }
    (facts.map(Some), findings)
}

/// Checks the names and state files of a partition.
pub(super) fn partition(
    listed: &Partition,
    scanned: Scanned,
) -> (Result<(), RepairError>, Findings) {
    let mut findings = Findings::default();
    let mut checked = directory::partition(listed, scanned, &mut findings);
    let mut pauses = rechecks();
    while listed.is_live && (checked.is_err() || findings.may_be_transient()) {
        if !listed.path.exists() {
            return (Ok(()), Findings::default());
        }
        if pauses.next().is_none() {
            break;
        }
        let (earlier, was_complete) = (std::mem::take(&mut findings), checked.is_ok());
        checked = Partition::survey(&listed.path)
            .and_then(|fresh| directory::partition(&fresh, scanned, &mut findings));
        if was_complete {
            findings.keep_common(&earlier);
        }
    }
    (checked, findings)
}

/// Returns whether `offset` is past the end of a log that ended at `end` when it was scanned.
///
/// The log may have grown since. Its end is reread after `offset` was, so the order is reliable.
pub(super) fn is_past_end(dir: &Path, offset: Offset, end: Offset) -> bool {
    offset > end
        && match Partition::survey(dir).and_then(|partition| partition.end_offset()) {
            Ok(end) => offset > end,
            Err(error) => !error.is_not_found() && dir.exists(),
        }
}
