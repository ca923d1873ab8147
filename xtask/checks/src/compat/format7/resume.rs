//! The confirmed timestamp of a resume point, which recovery does not compare with the batches.

use std::path::Path;

use alluvium_log_manager::{LeaderRequest, NewLog, OffsetQuery};
use alluvium_record_format::{Codec, LeaderEpoch};
use alluvium_recovery::TopicPartition;
use alluvium_segment::files::RESUME_POINT;
use anyhow::{Context, Result, ensure};
use crc32c::crc32c;
use xtask_rig::kafka::copy_tree;

use crate::compat::format3::copy_out;
use crate::compat::format5::stored_value;
use crate::compat::format6::edit;
use crate::compat::tally::ReleaseTally;
use crate::compat::workload::{NOW, check_append};
use crate::compat::{cli, read};
use crate::conformance::Alluvium;
use crate::crash::resumed::recover;
use crate::test_data::stamped_batch;

/// A killed manager. Its log has no index entries, so only the point stores [`LARGEST`].
const MANAGED: &str = "managed-confirmed";
const PARTITION: &str = "events-0";
/// The largest timestamp, which the second of three batches below the point has.
const LARGEST: i64 = NOW + 2;

/// A change to the file of a resume point.
type Change = fn(&Path) -> Result<()>;

/// The name of each case, its changes, and whether recovery then resumes at the point.
const CASES: [(&str, &[Change], bool); 3] = [
    ("lowered timestamp", &[lower_timestamp], true),
    ("unconfirmed timestamp", &[remove_confirmation], true),
    ("lowered and unconfirmed timestamp", &[lower_timestamp, remove_confirmation], false),
];

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    tally.check(&format!("{MANAGED}, verify"), cli::verify(alluvium, &work.join(MANAGED)));
    tally.check(&format!("{MANAGED}, largest timestamp"), check_largest(work));
    for (name, changes, resumes) in CASES {
        tally.check(&format!("{MANAGED}, {name}"), check_changed(work, changes, resumes));
    }
}

fn check_largest(work: &Path) -> Result<()> {
    let (_manager, logs) = recover(&copy_out(work, MANAGED)?, false)?;
    let log = logs.first().context("the fixture has no log")?;
    let found = log.offset_for(OffsetQuery::MaxTimestamp)?.map(|it| it.offset.get());
    ensure!(found == Some(1), "the largest timestamp is at offset {found:?}, expected 1");
    check_append(log)
}

/// Checks whether recovery skips the bytes below the point after `changes`.
fn check_changed(work: &Path, changes: &[Change], resumes: bool) -> Result<()> {
    let copy = copy_out(work, MANAGED)?;
    let file = copy.join(PARTITION).join(RESUME_POINT);
    changes.iter().try_for_each(|change| change(&file))?;
    let text = read(&file)?;
    let (body, _) = text.split_once("crc=").context("the resume point has no CRC")?;
    edit(&file, "crc", Some(&format!("{:010}", crc32c(body.as_bytes()))))?;

    let expected: u64 = if resumes { stored_value(&file, "position")?.parse()? } else { 0 };
    let (_manager, logs) = recover(&copy, false)?;
    let log = logs.first().context("the fixture has no log")?;
    let skipped: Vec<_> = log.load_report().recovered.iter().map(|it| it.skipped_bytes).collect();
    ensure!(skipped == [expected], "recovery skipped {skipped:?} bytes, expected {expected}");
    Ok(())
}

/// Stores the timestamp of the last batch below the point. The fingerprint does not cover it.
fn lower_timestamp(file: &Path) -> Result<()> {
    let stored = stored_value(file, "timestamp")?;
    ensure!(stored == format!("{LARGEST} 1"), "the point has the timestamp `{stored}`");
    edit(file, "timestamp", Some(&format!("{} 2", LARGEST - 1)))
}

/// Stores the fingerprint of format 6, by running the CRC-32C backwards over its last part.
fn remove_confirmation(file: &Path) -> Result<()> {
    const POLYNOMIAL: u32 = 0x82F6_3B78;
    let mut state = !stored_value(file, "fingerprint")?.parse::<u32>()?;
    for byte in b"confirmed".iter().rev() {
        for _ in 0..8 {
            // A forward step sets the top bit exactly if it shifts out a 1.
            state = if state >> 31 == 1 { ((state ^ POLYNOMIAL) << 1) | 1 } else { state << 1 };
        }
        state ^= u32::from(*byte);
    }
    edit(file, "fingerprint", Some(&(!state).to_string()))
}

pub(super) fn write(work: &Path) -> Result<()> {
    let live = tempfile::tempdir()?;
    let (manager, _) = recover(live.path(), false)?;
    let log = manager.get_or_create(&TopicPartition::new("events", 0), &NewLog::new())?;
    for (stamp, time) in [(1, NOW), (2, LARGEST), (3, LARGEST - 1)] {
        let mut batch = stamped_batch(stamp, 1, 60, Codec::None, time)?;
        log.append_as_leader(&mut batch, LeaderRequest::new(LeaderEpoch::new(0)))?;
    }
    ensure!(log.hosting().advance_resume_point()?, "{} has no resume point", log.name());
    check_append(&log)?;
    log.update_high_watermark(log.log_end_offset())?;
    // The flush stores the new leader epoch.
    log.flush(true)?;
    manager.write_checkpoints();
    copy_tree(live.path(), &work.join(MANAGED))
}
