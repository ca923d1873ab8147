//! The start file, the manifest and the `copied` range of only copies outside a store.

use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;

use alluvium_cleaner::clean_log;
use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, Log, LogConfig, LogManager, NewLog, ReadOptions, SimpleRecord,
};
use alluvium_record_format::{BatchSettings, LeaderEpoch, Offset, Timestamp};
use alluvium_recovery::TopicPartition;
use alluvium_recovery::evidence::Ledger;
use alluvium_segment::Io;
use alluvium_segment::files::FIRST_SEGMENT;
use anyhow::{Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::copy_tree;

use crate::compat::format3::copy_out;
use crate::compat::format5::stored_value;
use crate::compat::tally::ReleaseTally;
use crate::compat::workload::NOW;
use crate::compat::{cli, compare, record};
use crate::conformance::Alluvium;
use crate::crash::resumed::recover;
use crate::test_data::stamped_batch_as;

/// A log with a size limit, whose retention could explain a lost first segment.
const EVENTS: &str = "events";
/// A compacted log.
const TABLE: &str = "table";
/// The batches of [`TABLE`], appended as a follower.
const COPY: &str = "copy";
/// A follower's log with more gaps inside its segment than the ledger lists.
const SPARSE: &str = "sparse";
const TOPICS: [&str; 4] = [EVENTS, TABLE, COPY, SPARSE];

/// The sealed segments of each log except [`SPARSE`]. Each has one batch of two offsets.
const SEGMENTS: i64 = 4;

#[derive(Clone, Copy)]
enum Owner {
    Standalone,
    Manager,
}

impl Owner {
    const ALL: [Self; 2] = [Self::Standalone, Self::Manager];

    /// Returns the directory after a clean shutdown, and the one that a killed process leaves.
    fn dirs(self) -> [&'static str; 2] {
        match self {
            Self::Standalone => ["sole-standalone-clean", "sole-standalone-killed"],
            Self::Manager => ["sole-managed-clean", "sole-managed-killed"],
        }
    }

    /// Opens the logs of [`TOPICS`] in `dir`, with only the configs and markers that they store.
    fn with_logs<T>(self, dir: &Path, read: impl FnOnce(&[Log]) -> Result<T>) -> Result<T> {
        match self {
            Self::Standalone => {
                let open = |topic| Log::options().open(dir.join(format!("{topic}-0")));
                read(&TOPICS.into_iter().map(open).collect::<Result<Vec<_>, _>>()?)
            }
            Self::Manager => {
                let (manager, _) = recover(dir, false)?;
                let open = |topic| manager.log(&TopicPartition::new(topic, 0));
                read(&TOPICS.into_iter().map(open).collect::<Result<Vec<_>, _>>()?)
            }
        }
    }
}

/// A lost segment that only one piece of evidence reveals.
struct Loss {
    evidence: &'static str,
    topic: &'static str,
    offsets: Range<i64>,
    /// Removes the evidence from a partition directory.
    remove_evidence: fn(&Path) -> Result<()>,
}

const LOSSES: [Loss; 3] = [
    Loss {
        evidence: "start file",
        topic: EVENTS,
        offsets: 0..2,
        remove_evidence: |dir| Ok(fs::remove_file(dir.join(FIRST_SEGMENT))?),
    },
    Loss {
        evidence: "manifest",
        topic: TABLE,
        offsets: 2..4,
        remove_evidence: |dir| edit_ledger(dir, |it| it.manifest = Ledger::default().manifest),
    },
    Loss {
        evidence: "`copied` range",
        topic: COPY,
        offsets: 2..4,
        remove_evidence: |dir| edit_ledger(dir, |it| it.copied = None),
    },
];

pub(super) fn check(work: &Path, alluvium: &Alluvium, tally: &mut ReleaseTally) {
    for owner in Owner::ALL {
        for name in owner.dirs() {
            tally.check(&format!("{name}, verify"), cli::verify(alluvium, &work.join(name)));
            tally.check(&format!("{name}, records"), check_records(work, name, owner));
            for loss in &LOSSES {
                let result = check_loss(work, name, owner, loss);
                tally.check(&format!("{name}, {}", loss.evidence), result);
            }
        }
        let [_, killed] = owner.dirs();
        tally.check(&format!("{killed}, `gapless.from`"), check_raised_gapless(&work.join(killed)));
    }
}

/// Opens the logs twice. The second open reads the files that the first one has rewritten.
fn check_records(work: &Path, name: &str, owner: Owner) -> Result<()> {
    let copy = copy_out(work, name)?;
    (0..2).try_for_each(|_| compare(&work.join(name), &owner.with_logs(&copy, describe)?))
}

/// Checks that the evidence, and no other file, reveals the loss.
fn check_loss(work: &Path, name: &str, owner: Owner, loss: &Loss) -> Result<()> {
    let missing_after = |change: fn(&Path) -> Result<()>| {
        let copy = copy_out(work, name)?;
        let partition = copy.join(format!("{}-0", loss.topic));
        let mut files = workspace::entries(&partition)?;
        files.retain(|it| workspace::name(it).starts_with(&format!("{:020}.", loss.offsets.start)));
        files.iter().try_for_each(fs::remove_file)?;
        change(&partition)?;
        owner.with_logs(&copy, missing_offsets)
    };
    let found = missing_after(|_| Ok(()))?;
    let expected = [loss.offsets.clone()];
    ensure!(found == expected, "offsets {found:?} are missing, expected {expected:?}");
    let found = missing_after(loss.remove_evidence)?;
    ensure!(found.is_empty(), "offsets {found:?} are also missing without the evidence");
    Ok(())
}

/// Checks that the fixture has the maximum offset, which only an open log stores.
fn check_raised_gapless(dir: &Path) -> Result<()> {
    let start_file = dir.join(format!("{SPARSE}-0")).join(FIRST_SEGMENT);
    let stored = stored_value(&start_file, "gapless.from")?;
    ensure!(stored.parse() == Ok(i64::MAX), "the fixture has `gapless.from={stored}`");
    Ok(())
}

fn edit_ledger(partition: &Path, change: fn(&mut Ledger)) -> Result<()> {
    let io = Io::new();
    let mut ledger = Ledger::read(&io, partition)?;
    change(&mut ledger);
    Ok(ledger.write(&io, partition)?)
}

fn missing_offsets(logs: &[Log]) -> Result<Vec<Range<i64>>> {
    let mut ranges = Vec::new();
    for log in logs {
        let missing = log.missing_offsets()?;
        ranges.extend(missing.iter().map(|it| it.offsets.start.get()..it.offsets.end.get()));
    }
    Ok(ranges)
}

fn describe(logs: &[Log]) -> Result<String> {
    let mut text = format!("missing {:?}\n", missing_offsets(logs)?);
    for log in logs {
        let offsets = log.log_start_offset()..log.log_end_offset();
        writeln!(text, "log {} offsets {}..{}", log.name(), offsets.start, offsets.end)?;
        for record in log.reader(ReadOptions::new().isolation(Isolation::LogEnd)) {
            let record = record?;
            let key = record.key.as_deref().unwrap_or_default().escape_ascii();
            let crc = record.value.as_deref().map(crc32c::crc32c);
            writeln!(text, "record {} key {key} value CRC {crc:?}", record.offset)?;
        }
    }
    Ok(text)
}

pub(super) fn write(work: &Path) -> Result<()> {
    let dirs = Owner::Standalone.dirs().map(|name| work.join(name));
    let create = |topic| {
        let options = Log::options().config(config(topic)?).copies(Copies::Sole);
        Ok(options.open(dirs[0].join(format!("{topic}-0")))?)
    };
    let logs: Vec<_> = TOPICS.into_iter().map(create).collect::<Result<_>>()?;
    fill(&logs, &dirs[0], &dirs[1])?;
    logs.iter().try_for_each(|log| log.close().map(drop))?;

    let [clean, killed] = Owner::Manager.dirs().map(|name| work.join(name));
    let broker = BrokerConfig::builder().log_dirs(vec![clean.clone()]).build()?;
    let mut options = LogManager::options(broker).copies(Copies::Sole);
    for topic in TOPICS {
        options = options.topic(topic, config(topic)?);
    }
    let (manager, _) = options.start()?;
    let create = |topic| manager.get_or_create(&TopicPartition::new(topic, 0), &NewLog::new());
    fill(&TOPICS.into_iter().map(create).collect::<Result<Vec<_>, _>>()?, &clean, &killed)?;
    manager.stop(None)?;
    Ok(())
}

/// Fills the logs of [`TOPICS`], which are in `open`, and copies that directory to `killed`.
fn fill(logs: &[Log], open: &Path, killed: &Path) -> Result<()> {
    let [events, table, copy, sparse] = logs else { unreachable!("each topic has one log") };
    for log in [events, table] {
        for key in (0..SEGMENTS).map(|number| format!("key-{number}")) {
            // The cleaner removes the first record of each batch. The size prevents a merge.
            let record = SimpleRecord::new().key(key.as_bytes()).value(&[b'v'; 400]);
            log.append_records(&[record.timestamp(Timestamp::new(NOW)); 2])?;
            log.roll()?;
        }
    }
    clean_log(table)?;
    for base in (0..SEGMENTS).map(|number| Offset::new(2 * number)) {
        let mut batch = Vec::new();
        for slice in table.read_range(base..=base)? {
            slice.read_to(&mut batch)?;
        }
        copy.append_as_follower(&batch, LeaderEpoch::MAX)?;
        copy.roll()?;
    }
    // The ledger lists 32 gaps.
    for stamp in 1..=40_u8 {
        let settings = BatchSettings::new(Offset::new(2 * i64::from(stamp - 1)));
        let batch = stamped_batch_as(settings, u64::from(stamp)..u64::from(stamp) + 1, 8, NOW)?;
        sparse.append_as_follower(&batch, LeaderEpoch::MAX)?;
    }
    for log in logs {
        log.flush(true)?;
    }
    copy_tree(open, killed)?;
    let description = describe(logs)?;
    record(open, &description)?;
    record(killed, &description)
}

fn config(topic: &str) -> Result<LogConfig> {
    let policy = if matches!(topic, TABLE | COPY) { "compact" } else { "delete" };
    Ok(LogConfig::from_properties([
        ("cleanup.policy", policy),
        ("retention.ms", "-1"),
        ("retention.bytes", "1000000"),
        ("file.delete.delay.ms", "0"),
        ("internal.segment.bytes", if topic == SPARSE { "10000" } else { "1200" }),
        ("segment.index.bytes", "1024"),
    ])?)
}
