//! Checks recovery after a writer that ignores resume points has replaced the batches below one.

use std::io::BufRead;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};

use alluvium_log_manager::{Isolation, LeaderRequest, Log, NewLog};
use alluvium_record_format::{LeaderEpoch, Offset};
use alluvium_recovery::{ResumePoint, TopicPartition};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::{Kafka, copy_tree};
use xtask_rig::process::Process;
use xtask_rig::tally::Tally;

use crate::crash::resumed::{compare, has_resumed, recover};
use crate::test_data::{Kind, Writer, marker_batch, stamped_batch_as};

const TRUNCATION: u8 = 20;
/// The offset of the resume point, which is inside a transaction.
const POINT: u8 = 62;
const PADDING: usize = 500;

/// Each topic, the padding of its new records, and its end offset after each of two runs.
///
/// If the first run ends at the point, the second startup writes a new snapshot at that offset.
const CASES: [(&str, usize, [u8; 2]); 5] = [
    ("equal", PADDING, [80, 90]),
    ("equal-with-snapshot", PADDING, [POINT, 90]),
    ("larger", 700, [80, 90]),
    ("larger-with-snapshot", 700, [POINT, 90]),
    ("smaller-with-snapshot", 400, [POINT, 90]),
];

/// Hands a crashed disk to Kafka's log.
pub(super) fn check(kafka: &Kafka, work: &Path, tally: &mut Tally) {
    let result = hand_over(work, kafka.java("harness.Refill"));
    tally.check("Kafka replaces the batches below a resume point", result);
}

/// Runs and kills `follower` twice. It copies a leader's logs, which each recovery must then equal.
fn hand_over(work: &Path, mut follower: Command) -> Result<()> {
    let [disk, leader, input] = ["disk", "leader", "input"].map(|it| work.join(it));
    workspace::empty_dir(&input)?;
    follower.args([&disk, &input]).stdin(Stdio::piped());
    let recover_copy = |dir: &Path, label: &str| {
        let copy = dir.with_extension(label);
        copy_tree(dir, &copy).and_then(|()| recover(&copy, dir == leader))
    };
    let (ours, theirs) = (recover(&disk, false)?.0, recover(&leader, false)?.0);
    for (topic, ..) in CASES {
        let partition = TopicPartition::new(topic, 0);
        fill(&theirs.get_or_create(&partition, &NewLog::new())?, 0..TRUNCATION, 0, PADDING)?;
        let log = ours.get_or_create(&partition, &NewLog::new())?;
        fill(&log, 0..POINT, 0, PADDING)?;
        log.hosting().advance_resume_point()?;
        fill(&log, POINT..POINT + 5, 0, PADDING)?;
    }
    drop(ours);
    let resumed = recover_copy(&disk, "control")?.1.iter().filter(|it| has_resumed(it)).count();
    ensure!(resumed == CASES.len(), "only {resumed} logs of the crashed disk have a valid point");
    for run in 0..2 {
        for (topic, padding, ends) in CASES {
            let log = theirs.log(&TopicPartition::new(topic, 0))?;
            let from = u8::try_from(log.log_end_offset().get())?;
            fs::write(input.join(log.name()), fill(&log, from..ends[run], 1, padding)?)?;
        }
        let (mut process, stdout) = Process::piped(&mut follower)?;
        let is_done = stdout.lines().map_while(Result::ok).any(|line| line == "done");
        let status = process.kill()?;
        ensure!(is_done, "the follower ended early ({status})");
        let has_point = |it| disk.join(format!("{it}-0")).join(ResumePoint::FILE_NAME).exists();
        ensure!(CASES.iter().all(|it| has_point(it.0)), "the follower deleted a resume point");
        let label = format!("run{run}");
        compare(&recover_copy(&disk, &label)?.1, &recover_copy(&leader, &label)?.1)
            .with_context(|| format!("after run {run}"))?;
    }
    Ok(())
}

/// Appends transactions of three records, and returns their batches. Each leader epoch has its own
/// values, timestamps, producers and outcomes.
fn fill(log: &Log, offsets: Range<u8>, epoch: u8, padding: usize) -> Result<Vec<u8>> {
    let (from, mut bytes) = (Offset::new(offsets.start.into()), Vec::new());
    for stamp in offsets.map(|it| it + 100 * epoch) {
        let (id, sequence) = (i64::from(stamp / 4), i32::from(stamp % 4));
        let writer = Writer { id, epoch: 0, sequence, kind: Kind::Transactional };
        let request = LeaderRequest::new(LeaderEpoch::new(epoch.into()));
        let (time, stamp) = (log.now().get() + i64::from(stamp), u64::from(stamp));
        if sequence == 3 {
            let kind = if id % 2 == 0 { Kind::Commit } else { Kind::Abort };
            let mut marker = marker_batch(Writer { kind, ..writer }, time)?;
            log.append_as_leader(&mut marker, request.coordinator(1))?;
        } else {
            let mut batch = stamped_batch_as(writer.settings(), stamp..stamp + 1, padding, time)?;
            log.append_as_leader(&mut batch, request)?;
        }
    }
    let read = log.read(from, 1 << 20, Isolation::LogEnd, true)?;
    read.slice.context("the read returned no data")?.read_to(&mut bytes)?;
    Ok(bytes)
}
