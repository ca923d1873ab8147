//! Summarizes the scope and the findings of the startup checks, and estimates the recovery work.

use alluvium_log_manager::node::NodeKind;
use alluvium_log_manager::repair::Partition;
use alluvium_recovery::CheckpointKind;

use super::Finding;
use super::pitfall::Pitfall;
use super::server::Scope;
use super::startup::Layout;
use crate::data_dir::DataDir;
use crate::readable::{Bytes, Count};

/// The work for one recovery thread from which a startup is slow.
const SLOW_BYTES: u64 = 2 << 30;
const SLOW_SEGMENTS: u64 = 2000;

/// The result of the startup checks of one node.
pub(super) struct Verdict {
    /// `false` after a finding that stops Kafka, `true` without one, and `None` if undecided.
    pub(super) will_start: Option<bool>,
    /// The same for the findings that leave records unserved.
    pub(super) serves_all: Option<bool>,
    pub(super) checked: Vec<&'static str>,
    pub(super) unchecked: Vec<&'static str>,
}

impl Verdict {
    /// Derives the verdict from the pitfalls `found`. Returns `None` for a standalone log.
    pub(super) fn of(layout: &Layout<'_>, found: &[Pitfall], has_failed: bool) -> Option<Self> {
        let answer = |certain: &[Pitfall], possible: &[Pitfall]| {
            let has = |any: &[Pitfall]| any.iter().any(|it| found.contains(it));
            if has(certain) { Some(false) } else { (!has_failed && !has(possible)).then_some(true) }
        };
        let kind = layout.node.kind();
        let scope = layout.server.map_or(Scope::Nothing, |it| Scope::of(it, kind));
        let parts = [
            ("directory names and state files", true),
            ("all disks of the node", layout.is_complete()),
            ("the metadata log", layout.node.metadata_log().is_some()),
            ("log.dirs", layout.has_all_dirs()),
            ("config values", scope != Scope::Nothing),
            ("roles, listeners and voters", scope == Scope::Everything),
            ("config providers, plugins, key stores and the network", false),
        ];
        let select = |is_done| parts.iter().filter(|it| it.1 == is_done).map(|it| it.0).collect();
        (kind != NodeKind::Standalone).then(|| Self {
            will_start: answer(&[Pitfall::StartupFailure], &[Pitfall::ForeignOwner]),
            serves_all: answer(
                &[Pitfall::StartupFailure, Pitfall::UnservedPartition, Pitfall::MissingOffsets],
                &[Pitfall::ForeignOwner, Pitfall::Quarantine],
            ),
            checked: select(true),
            unchecked: select(false),
        })
    }

    pub(super) fn text(&self) -> String {
        let result = match (self.will_start, self.serves_all) {
            (Some(false), _) => "found a startup failure: Kafka will not start",
            (_, Some(false)) => "found missing records: Kafka will not serve every record",
            (Some(true), Some(true)) => "found no startup failure and no unserved partition",
            _ => "no verdict: resolve the findings and errors, then run doctor again",
        };
        let (checked, unchecked) = (self.checked.join("; "), self.unchecked.join("; "));
        format!("checked: {checked}\nleft out: {unchecked}\n{result}")
    }
}

/// Says when to check the checksums, which `doctor` does not read.
pub(super) const fn verify_advice(has_crashed: bool) -> &'static str {
    if has_crashed {
        "run `alluvium verify` before startup: the shutdown was unclean, and recovery truncates a \
         log at its first corrupt batch"
    } else {
        "run `alluvium verify` after a disk error or a copy: doctor does not read checksums"
    }
}

/// Reports a stopped broker that must read much of a log directory at startup.
pub(super) fn slow_startup(
    data: &DataDir,
    partitions: &[Partition],
    threads: Option<&str>,
) -> Option<Finding> {
    let (mut bytes, mut segments, mut largest) = (0, 0, 0);
    for partition in partitions.iter().filter(|it| !it.is_live && !it.is_metadata_log()) {
        let point = partition.key().and_then(|it| data.offset(CheckpointKind::RecoveryPoint, &it));
        let first = partition.logs().map(|it| it.0.base).rfind(|it| Some(*it) <= point);
        let read = partition
            .logs()
            .filter(|it| it.0.index.is_none() || (!data.is_clean && Some(it.0.base) >= first));
        let sizes: Vec<_> = read.map(|it| it.1.bytes).filter(|it| *it > 0).collect();
        let own = sizes.iter().sum();
        (bytes, segments, largest) =
            (bytes + own, segments + sizes.len() as u64, u64::max(largest, own));
    }
    let threads = threads.and_then(|it| it.parse().ok()).unwrap_or(2_u64).max(1);
    let cause = if data.is_clean { "indexes are missing" } else { "the shutdown was unclean" };
    // One thread recovers a whole partition.
    (largest.max(bytes / threads) >= SLOW_BYTES || segments / threads >= SLOW_SEGMENTS).then(|| {
        let (bytes, segments, threads) =
            (Bytes(bytes), Count(segments, "segment"), Count(threads, "thread"));
        Finding::new(
            Pitfall::SlowStartup,
            &data.path,
            format!("{cause}, so startup must recover {bytes} in {segments} with {threads}"),
        )
    })
}
