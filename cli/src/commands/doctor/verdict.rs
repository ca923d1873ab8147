//! Answers whether Kafka will start, how much it must recover first, and when to run `verify`.

use alluvium_log_manager::NodeKind;
use alluvium_log_manager::repair::Partition;
use alluvium_recovery::CheckpointKind;

use super::Finding;
use super::pitfall::Pitfall;
use super::startup::Layout;
use crate::data_dir::DataDir;
use crate::readable::{Bytes, Count};

/// The work for one recovery thread from which a startup is slow.
const SLOW_BYTES: u64 = 2 << 30;
const SLOW_SEGMENTS: u64 = 2000;

/// The answer for one node.
#[derive(Clone, Copy)]
pub(super) struct Verdict {
    pub(super) will_start: bool,
    pub(super) serves_all: bool,
    /// What the answer could not take into account.
    unchecked: Option<&'static str>,
}

impl Verdict {
    /// Returns `None` for a disk that is not Kafka's.
    pub(super) fn of(layout: &Layout<'_>) -> Option<Self> {
        let unchecked = if !layout.is_complete() {
            Some("its other disks")
        } else if layout.node.metadata_log().is_none() {
            Some("the metadata log")
        } else {
            (!layout.has_all_dirs()).then_some("log.dirs and node.id")
        };
        (layout.node.kind() != NodeKind::Standalone).then_some(Self {
            will_start: true,
            serves_all: true,
            unchecked,
        })
    }

    pub(super) fn add(&mut self, found: &[Finding]) {
        let has = |pitfall| found.iter().any(|it| it.pitfall == pitfall);
        self.will_start &= !has(Pitfall::StartupFailure);
        self.serves_all &=
            self.will_start && !has(Pitfall::UnservedPartition) && !has(Pitfall::MissingOffsets);
    }

    pub(super) fn text(self) -> String {
        match (self.will_start, self.serves_all, self.unchecked) {
            (false, ..) => "Kafka will not start".into(),
            (_, false, _) => "Kafka will start, but will not serve every record".into(),
            (.., Some(what)) => {
                format!("nothing here stops Kafka; pass --config to check {what} too")
            }
            _ => "Kafka will start and serve every partition".into(),
        }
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
