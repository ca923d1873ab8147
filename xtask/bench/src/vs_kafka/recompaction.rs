//! Compaction of a clean 2 GiB table after 1% of its keys change.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use alluvium_cleaner::{Cleaner, CleanerConfig};
use alluvium_record_format::{Codec, Offset};
use anyhow::{Result, ensure};
use fastrand::Rng;
use xtask::workspace;

use super::Harness;
use crate::compact::{clean_from, extend, link};
use crate::contest::{Contest, Turn};
use crate::outcome::Outcome;
use crate::units::{float, mib, seconds};

pub(super) fn run(harness: &mut Harness, name: &'static str) -> Result<Outcome> {
    let (path, bytes) = (harness.dir.path().to_path_buf(), harness.bench.size(2 << 30));
    workspace::empty_dir(&path.join("source-0"))?;
    let source = harness.dir.partition("source-0")?;
    let (_, dirty) = extend(&source, Offset::new(0), (bytes, Codec::None), |row| row)?;
    let (rows, mut random) = (dirty.get().unsigned_abs(), Rng::with_seed(5));
    let is_random = name.ends_with("random");
    let changed = |row| if is_random { random.u64(..rows) } else { row - rows / 100 };
    extend(&source, dirty, (bytes / 100, Codec::None), changed)?;
    let (mut cleaner, mut retained) = (Cleaner::new(CleanerConfig::new()), 0);
    let contest = Contest::cost(&harness.bench, name, "s").target(1.0);
    let outcome = contest.rounds(1, 3).run(|turn| {
        if matches!(turn, Turn::Ours) {
            link(&path, "source-0", "ours-0")?;
            return seconds(|| {
                let report = clean_from(&harness.dir, "ours-0", &mut cleaner, dirty)?;
                retained = report.counts.records_written;
                Ok(())
            });
        }
        link(&path, "source-0", "kafka-0")?;
        harness.kafka("clean", rows.try_into()?)
    })?;
    let kafka = harness.kafka("count", 1)?;
    ensure!((float(retained) - kafka).abs() < 0.5, "retained {retained} records, Kafka {kafka}");
    Ok(outcome
        .count(("written_mib", "MiB written"), written_mib(&path, "ours-0")?)
        .count(("kafka_written_mib", "for Kafka"), written_mib(&path, "kafka-0")?))
}

/// Returns the size of the log files that `partition` no longer shares with the source.
fn written_mib(dir: &Path, partition: &str) -> Result<f64> {
    let logs = |partition| -> Result<BTreeSet<_>> {
        let paths = workspace::entries(&dir.join(partition))?.into_iter();
        let logs = paths.filter(|it| it.extension().is_some_and(|it| it == "log"));
        logs.map(|it| Ok(it.metadata().map(|it| (it.ino(), it.len()))?)).collect()
    };
    Ok(mib(logs(partition)?.difference(&logs("source-0")?).map(|it| it.1).sum::<u64>()))
}
