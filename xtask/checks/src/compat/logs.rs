//! The library's part of the fixture: a standalone `Log` and a `LogManager` with two disks.
//!
//! Each exists twice: after a clean shutdown, and as a killed process leaves it.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use alluvium_log_manager::lifecycle::BrokerIdentity;
use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{BrokerConfig, Copies, Log, LogConfig, LogManager, NewLog};
use alluvium_record_format::{Offset, Timestamp};
use alluvium_recovery::{ProducerStateConfig, TopicPartition};
use anyhow::{Result, ensure};
use xtask_rig::kafka::copy_tree;

use super::tally::ReleaseTally;
use super::workload::{NOW, check_append, describe, fill};
use super::{cli, compare, record};
use crate::conformance::Alluvium;

/// The managed topics and their cleanup policies.
const TOPICS: [(&str, &str); 4] =
    [("plain", "delete"), ("compacted", "compact"), ("trimmed", "delete"), ("empty", "delete")];

/// Opens each directory twice. The second open reads any state files that the first one added.
pub(super) fn check(work: &Path, format: u8, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    for shutdown in ["clean", "killed"] {
        let standalone = work.join(format!("standalone-{shutdown}"));
        let managed = work.join(format!("managed-{shutdown}"));
        let log_dirs = [standalone.clone(), managed.join("d1"), managed.join("d2")];
        let verify = || log_dirs.iter().try_for_each(|dir| cli::verify(alluvium, dir));
        tally.check(&format!("{shutdown} logs, verify before opening"), verify());
        for (open, append) in [("first", false), ("second", true)] {
            let result = check_standalone(&standalone, format, append);
            tally.check(&format!("standalone-{shutdown}, {open} open"), result);
            let result = check_managed(&managed, append);
            tally.check(&format!("managed-{shutdown}, {open} open"), result);
        }
        tally.check(&format!("{shutdown} logs, verify after appending"), verify());
    }
}

fn check_standalone(dir: &Path, format: u8, append: bool) -> Result<()> {
    let log = Log::open(dir.join("events-0"), config("delete")?)?;
    if format == 1 {
        // Format 1 does not store the high watermark of a standalone log.
        log.advance_high_watermark()?;
    }
    compare(dir, &describe(&log)?)?;
    if append {
        check_append(&log)?;
    }
    log.close()?;
    Ok(())
}

fn check_managed(dir: &Path, append: bool) -> Result<()> {
    let manager = start(dir)?;
    compare(dir, &describe_all(&manager)?)?;
    if append {
        for partition in manager.partitions() {
            check_append(&manager.log(&partition)?)?;
        }
    }
    manager.stop(None)?;
    Ok(())
}

/// Writes the four directories and their descriptions.
pub(super) fn write(work: &Path, alluvium: &Alluvium) -> Result<()> {
    write_standalone(&work.join("standalone-clean"), &work.join("standalone-killed"))?;
    write_managed(&work.join("managed-clean"), &work.join("managed-killed"), alluvium)
}

fn write_standalone(clean: &Path, killed: &Path) -> Result<()> {
    fs::create_dir(clean)?;
    let log = Log::options()
        .copies(Copies::Replicated)
        .config(config("delete")?)
        .producers(ProducerStateConfig::new().transaction_verification(false))
        .background(Arc::new(TaskQueue::new(clock())))
        .open(clean.join("events-0"))?;
    fill(&log)?;
    // Neither offset is a segment boundary, so only the state file preserves them.
    log.delete_records(Some(Offset::new(31)))?;
    log.delete_old_segments()?;
    log.update_high_watermark(Offset::new(75))?;
    log.checkpoint()?;
    snapshot(clean, killed, &describe(&log)?)?;
    log.close()?;
    Ok(())
}

fn write_managed(clean: &Path, killed: &Path, alluvium: &Alluvium) -> Result<()> {
    let manager = start(clean)?;
    for (topic, _) in TOPICS {
        let log = manager.get_or_create(&TopicPartition::new(topic, 0), &NewLog::new())?;
        if topic != "empty" {
            fill(&log)?;
        }
    }
    let compacted = manager.dir_of(&TopicPartition::new("compacted", 0))?;
    manager.stop(None)?;
    drop(manager);
    let args = ["compact", "--set", "cleanup.policy=compact", "compacted-0"];
    alluvium.stdout(&compacted, &args)?;

    let manager = start(clean)?;
    let trimmed = manager.log(&TopicPartition::new("trimmed", 0))?;
    // Neither offset is a segment boundary, so only the checkpoints preserve them.
    trimmed.delete_records(Some(Offset::new(31)))?;
    trimmed.delete_old_segments()?;
    manager.log(&TopicPartition::new("plain", 0))?.update_high_watermark(Offset::new(75))?;
    manager.write_checkpoints();
    snapshot(clean, killed, &describe_all(&manager)?)?;
    manager.stop(None)?;
    Ok(())
}

/// Copies a directory that is still open, and records the description of both copies.
fn snapshot(open: &Path, copy: &Path, description: &str) -> Result<()> {
    copy_tree(open, copy)?;
    record(open, description)?;
    record(copy, description)
}

fn describe_all(manager: &LogManager) -> Result<String> {
    let mut text = String::new();
    for (topic, _) in TOPICS {
        let partition = TopicPartition::new(topic, 0);
        let log = manager.log(&partition)?;
        text.push_str(&describe(&log)?);
        writeln!(text, "producers {}", log.hosting().producer_count())?;
        let cleaned = manager.cleaning().cleaner_checkpoint(&partition)?.map(Offset::get);
        writeln!(text, "cleaner checkpoint {cleaned:?}")?;
    }
    Ok(text)
}

fn start(dir: &Path) -> Result<LogManager> {
    let dirs = format!("{0}/d1,{0}/d2", dir.display());
    let properties = [("log.dirs", &*dirs), ("transaction.partition.verification.enable", "false")];
    let mut options = LogManager::options(BrokerConfig::from_properties(properties)?.0)
        .copies(Copies::Replicated)
        .identity(BrokerIdentity::new("QWxsdXZpdW1Db21wYXQwMA", 1).format_new_dirs())
        .background(Arc::new(TaskQueue::new(clock())))
        .clock(clock());
    for (topic, policy) in TOPICS {
        options = options.topic(topic, config(policy)?);
    }
    let (manager, report) = options.start()?;
    for dir in &report.dirs {
        let loaded = dir.failure.is_none() && dir.not_loaded.is_empty();
        ensure!(loaded && dir.bad_checkpoints.is_empty(), "startup reported errors: {dir:?}");
    }
    Ok(manager)
}

fn clock() -> Arc<ManualClock> {
    Arc::new(ManualClock::new(Timestamp::new(NOW)))
}

fn config(policy: &str) -> Result<LogConfig> {
    let properties = [
        ("cleanup.policy", policy),
        ("retention.ms", "-1"),
        ("internal.segment.bytes", "1200"),
        ("segment.index.bytes", "1024"),
        ("index.interval.bytes", "300"),
    ];
    Ok(LogConfig::from_properties(properties)?)
}
