//! The side files that raise a high watermark, a recovery point or a cleaner offset.

use std::path::Path;

use alluvium_log_manager::{LeaderRequest, LogManager, NewLog};
use alluvium_record_format::{Codec, LeaderEpoch, Offset};
use alluvium_recovery::TopicPartition;
use alluvium_segment::files::{
    RAISED_CLEANER_OFFSETS, RAISED_HIGH_WATERMARKS, RAISED_RECOVERY_POINTS,
};
use anyhow::{Result, ensure};
use fs_err as fs;
use xtask_rig::kafka::copy_tree;

use crate::compat::format3::copy_out;
use crate::compat::tally::ReleaseTally;
use crate::compat::workload::{NOW, check_append, describe};
use crate::compat::{cli, compare, record};
use crate::conformance::Alluvium;
use crate::crash::resumed::{has_resumed, recover};
use crate::test_data::stamped_batch;

/// A killed manager, whose last partition has its offsets only in the side files.
const MANAGED: &str = "managed-raised";
/// A manager uses the side files only with more than 16 logs.
const PARTITIONS: i32 = 18;
const RECORDS: u64 = 5;
const HIGH_WATERMARK: Offset = Offset::new(4);
const CLEANER_OFFSET: Offset = Offset::new(3);

/// Returns whether a partition shows the offset of a side file.
type IsRaised = fn(&LogManager, &TopicPartition) -> Result<bool>;

const SIDE_FILES: [(&str, IsRaised); 3] = [
    (RAISED_HIGH_WATERMARKS, |manager, partition| {
        Ok(manager.log(partition)?.high_watermark() == HIGH_WATERMARK)
    }),
    // With a recovery point of 0, recovery ignores the resume point.
    (RAISED_RECOVERY_POINTS, |manager, partition| Ok(has_resumed(&manager.log(partition)?))),
    (RAISED_CLEANER_OFFSETS, |manager, partition| {
        Ok(manager.cleaning().cleaner_checkpoint(partition)? == Some(CLEANER_OFFSET))
    }),
];

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    tally.check(&format!("{MANAGED}, verify"), cli::verify(alluvium, &work.join(MANAGED)));
    tally.check(&format!("{MANAGED}, records"), check_records(work));
    for (file, is_raised) in SIDE_FILES {
        tally.check(&format!("{MANAGED}, {file}"), check_side_file(work, file, is_raised));
    }
}

fn check_records(work: &Path) -> Result<()> {
    let (manager, logs) = recover(&copy_out(work, MANAGED)?, false)?;
    compare(&work.join(MANAGED), &describe_all(&manager)?)?;
    logs.iter().try_for_each(check_append)
}

/// Checks that the raised offset applies, and that no other file has it.
fn check_side_file(work: &Path, file: &str, is_raised: IsRaised) -> Result<()> {
    let is_raised_in = |dir: &Path| is_raised(&recover(dir, false)?.0, &partition(PARTITIONS - 1));
    ensure!(is_raised_in(&copy_out(work, MANAGED)?)?, "the raised offset does not apply");
    let copy = copy_out(work, MANAGED)?;
    fs::remove_file(copy.join(file))?;
    ensure!(!is_raised_in(&copy)?, "the raised offset also applies without the side file");
    Ok(())
}

pub(super) fn write(work: &Path) -> Result<()> {
    let live = tempfile::tempdir()?;
    let (manager, _) = recover(live.path(), false)?;
    for partition in (0..PARTITIONS).map(partition) {
        let log = manager.get_or_create(&partition, &NewLog::new())?;
        for stamp in 1..=RECORDS {
            let mut batch = stamped_batch(stamp, 1, 60, Codec::None, NOW)?;
            log.append_as_leader(&mut batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
        }
        manager.cleaning().set_cleaner_checkpoint(&partition, Offset::new(1))?;
    }
    manager.write_checkpoints();
    // The first raise of each kind rewrites its checkpoint, and the later ones append a line.
    for partition in (0..PARTITIONS).map(partition) {
        let log = manager.log(&partition)?;
        ensure!(log.hosting().advance_resume_point()?, "{partition} has no resume point");
        log.update_high_watermark(HIGH_WATERMARK)?;
        log.flush(true)?;
        manager.cleaning().set_cleaner_checkpoint(&partition, CLEANER_OFFSET)?;
    }
    copy_tree(live.path(), &work.join(MANAGED))?;
    record(&work.join(MANAGED), &describe_all(&manager)?)
}

fn describe_all(manager: &LogManager) -> Result<String> {
    (0..PARTITIONS).map(|number| describe(&manager.log(&partition(number))?)).collect()
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new("events", number)
}
