//! Alternates our cleaner and Kafka's on one directory, with appends in between.
//!
//! A consumer must always get the latest value of every key, and no duplicate key below the cleaner
//! checkpoint.

mod history;

use std::path::Path;
use std::time::Duration;

use alluvium_cleaner::{CleanerGate, LogCleaner, LogCleanerConfig, Outcome};
use alluvium_log_manager::{Isolation, LogManager};
use alluvium_record_format::Offset;
use alluvium_recovery::{CheckpointKind, OffsetCheckpoint, TopicPartition};
use alluvium_segment::{Io, SegmentFileName};
use anyhow::{Context, Result, bail};
use xtask::workspace;
use xtask_rig::kafka::{Client, Kafka, Relay};
use xtask_rig::tally::Tally;
use xtask_rig::wait::until;

use self::history::History;
use super::ours;

/// Three turns for each side.
const TURNS: i64 = 6;

/// The time limit for background compaction.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Runs all turns.
pub(super) fn check(kafka: &Kafka, work: &Path, tally: &mut Tally) -> Result<()> {
    workspace::empty_dir(work)?;
    let data = work.join("data");
    let relay = Relay::start()?;
    let mut client = Client::start(kafka, &relay.address())?;
    let mut topics = history::all();
    for turn in 1..=TURNS + 1 {
        if turn % 2 == 0 {
            our_turn(&data, turn, &mut topics, tally)?;
            continue;
        }
        let log = work.join(format!("broker-{turn}.log"));
        let listeners = format!("advertised.listeners=PLAINTEXT://{}", relay.address());
        let broker = kafka.start_broker(&data, &log, &listeners)?;
        relay.point_at(broker.port());
        if turn == 1 {
            for topic in &topics {
                topic.create(&mut client)?;
            }
        } else {
            replay(&mut client, &data, &topics, &format!("turn {turn}, before appending"), tally);
        }
        if turn <= TURNS {
            their_turn(&mut client, &data, turn, &mut topics)?;
            replay(&mut client, &data, &topics, &format!("turn {turn}, Kafka's"), tally);
        }
        relay.point_at(0);
        // One turn ends with SIGKILL.
        if turn == 3 { broker.kill()? } else { broker.stop()? }
    }
    for topic in &topics {
        tally.check(
            &format!("the checker for {} detects errors", topic.name),
            topic.check_detects_errors(),
        );
    }
    Ok(())
}

/// Produces records through Kafka and waits for its cleaner.
fn their_turn(client: &mut Client, data: &Path, turn: i64, topics: &mut [History]) -> Result<()> {
    for topic in &mut *topics {
        topic.send(client, turn).with_context(|| format!("cannot send to {}", topic.name))?;
    }
    for topic in &*topics {
        // The first pass may cover only one segment, in which no key repeats.
        let goal = if turn == 1 { active_base(data, topic)? } else { 0 }.max(topic.turn_began + 1);
        until(TIMEOUT, "Kafka's cleaner", || Ok(cleaned_to(data, topic) >= goal))?;
    }
    Ok(())
}

/// Returns the base offset of the active segment.
fn active_base(data: &Path, topic: &History) -> Result<i64> {
    let segments = workspace::segments(&data.join(format!("{}-0", topic.name)))?;
    let active = workspace::name(segments.last().context("the log has no segment")?);
    Ok(SegmentFileName::parse(&active).context("a segment has an invalid name")?.offset.get())
}

/// Appends records through our log and runs our cleaner.
fn our_turn(data: &Path, turn: i64, topics: &mut [History], tally: &mut Tally) -> Result<()> {
    let gate = CleanerGate::new();
    let settings = topics.iter().map(|topic| (topic.name, topic.settings));
    let (manager, _report) = ours::open(data, settings, Some(gate.clone()))?;
    read(&manager, data, topics, &format!("turn {turn}, before appending"), tally);
    for topic in &mut *topics {
        let log = ours::log(&manager, topic.name)?;
        topic.append(&log, turn).with_context(|| format!("cannot append to {}", topic.name))?;
    }
    let cleaner = LogCleaner::new(manager.clone(), gate, LogCleanerConfig::new());
    clean_all(&cleaner)?;
    drop(cleaner);
    for topic in &*topics {
        let what = format!("turn {turn}: our cleaner compacted {}", topic.name);
        let moved = cleaned_to(data, topic) > topic.turn_began;
        let report =
            || if moved { Ok(()) } else { bail!("the cleaner checkpoint did not advance") };
        tally.check(&what, report());
    }
    read(&manager, data, topics, &format!("turn {turn}, ours"), tally);
    ours::stop(&manager)
}

fn clean_all(cleaner: &LogCleaner) -> Result<()> {
    // The bound is far above the number of logs. Reaching it means that cleaning never finishes.
    for _ in 0..100 {
        let round = cleaner.tick();
        if round.is_idle() {
            return Ok(());
        }
        let Outcome::Cleaned(_) = round.outcome else { bail!("{:?}", round.outcome) };
    }
    bail!("our cleaner never finishes")
}

/// Checks the contents of our logs.
fn read(manager: &LogManager, data: &Path, topics: &[History], when: &str, tally: &mut Tally) {
    for topic in topics {
        let seen = ours::log(manager, topic.name)
            .and_then(|log| ours::view(&log, Isolation::TxnCommitted));
        let same = seen.and_then(|view| topic.compare(&view, cleaned_to(data, topic)));
        tally.check(&format!("{when}: we replay {}", topic.name), same);
    }
}

/// Checks the records that Kafka serves.
fn replay(client: &mut Client, data: &Path, topics: &[History], when: &str, tally: &mut Tally) {
    for topic in topics {
        // Read the checkpoint first, because the cleaner runs concurrently.
        let cleaned = cleaned_to(data, topic);
        let seen = client.read(topic.name, "read_committed", topic.end);
        let view = seen.map(|(begin, end, records)| ours::View { begin, end, records });
        let same = view.and_then(|view| topic.compare(&view, cleaned));
        tally.check(&format!("{when}: a consumer replays {}", topic.name), same);
    }
}

/// Returns the cleaner checkpoint, or 0 if there is none.
fn cleaned_to(data: &Path, topic: &History) -> i64 {
    let offsets = OffsetCheckpoint::read(&Io::default(), CheckpointKind::Cleaner, data);
    let partition = TopicPartition::new(topic.name, 0);
    // The file is replaced atomically, so an error means that it does not exist yet.
    offsets.ok().and_then(|offsets| offsets.offset(&partition)).map_or(0, Offset::get)
}
