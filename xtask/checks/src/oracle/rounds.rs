//! Alternates our `LogManager` and Kafka on one directory.
//!
//! In each round we write, then Kafka serves the records, appends more and is killed. Both sides
//! compare every record by value.

mod appends;
mod model;
mod theirs;
mod topics;

use std::path::Path;

use alluvium_log_manager::lifecycle::StartReport;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_log_manager::{Isolation, LogManager};
use alluvium_recovery::PartitionMetadata;
use alluvium_segment::Io;
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::{Kafka, Relay};
use xtask_rig::tally::Tally;

use self::theirs::Clients;
use self::topics::Topic;
use super::ours;

/// The number of turns for each side.
const ROUNDS: i64 = 3;

/// The isolation levels, with their consumer config values.
const ISOLATIONS: [(Isolation, &str); 2] =
    [(Isolation::HighWatermark, "read_uncommitted"), (Isolation::TxnCommitted, "read_committed")];

/// The topics that get a torn tail after each kill.
const TORN: [&str; 3] = ["codec-zstd", "transactions", "live"];

/// Runs all rounds.
pub(super) fn check(kafka: &Kafka, work: &Path, tally: &mut Tally) -> Result<()> {
    workspace::empty_dir(work)?;
    let data = work.join("data");
    let mut rounds = Rounds { topics: topics::all(), compared: 0 };
    let relay = Relay::start()?;
    let start = |turn: i64| {
        let log = work.join(format!("broker-{turn}.log"));
        let listeners = format!("advertised.listeners=PLAINTEXT://{}", relay.address());
        let broker = kafka.start_broker(&data, &log, &listeners)?;
        relay.point_at(broker.port());
        anyhow::Ok(broker)
    };
    let mut clients = Clients::start(kafka, &relay.address())?;
    let broker = start(0)?;
    clients.create(&rounds.topics)?;
    broker.stop()?;
    rounds.write_first(&data, tally)?;
    for round in 1..=ROUNDS {
        let broker = start(round)?;
        rounds.serves(&mut clients, &format!("round {round}, after Kafka's startup"), tally);
        clients.produce(&mut rounds.topics, round, now())?;
        rounds.serves(&mut clients, &format!("round {round}, after producing"), tally);
        clients.delete(&mut rounds.topics, &data, round)?;
        relay.point_at(0);
        broker.kill()?;
        rounds.resume(&data, round, tally)?;
    }
    let broker = start(ROUNDS + 1)?;
    rounds.serves(&mut clients, "at the end", tally);
    broker.stop()?;
    for topic in &rounds.topics {
        tally.check(
            &format!("the checker for {} detects errors", topic.name),
            topic.model.check_detects_errors(),
        );
    }
    println!("oracle: {} records compared by value in {ROUNDS} rounds", rounds.compared);
    Ok(())
}

fn now() -> i64 {
    SystemClock.now().get()
}

/// The topics and the comparison count.
struct Rounds {
    topics: Vec<Topic>,
    compared: usize,
}

impl Rounds {
    /// Replaces the empty partitions that Kafka created with ones that we write.
    fn write_first(&mut self, data: &Path, tally: &mut Tally) -> Result<()> {
        let mut ids = Vec::new();
        for topic in &self.topics {
            let dir = data.join(format!("{}-0", topic.name));
            let metadata = PartitionMetadata::read(&Io::default(), &dir)?;
            ids.push(metadata.context("the topic has no ID")?.topic_id);
            fs::remove_dir_all(&dir)?;
        }
        let (manager, report) = self.open(data)?;
        tally.check("we recognize Kafka's clean shutdown", was_clean(&report, true));
        for (topic, id) in self.topics.iter_mut().zip(ids) {
            appends::create(&manager, topic, id)
                .with_context(|| format!("cannot write {}", topic.name))?;
            if topic.name == topics::LOG_START {
                let log = ours::log(&manager, &topic.name)?;
                let middle = topic.model.end() / 3;
                appends::delete_before(&log, middle)?;
                topic.model.delete_before(middle);
            }
        }
        self.reads(&manager, "before round 1", tally)?;
        ours::stop(&manager)
    }

    /// Runs our turn: recovers, reads, appends, reads again, then shuts down or crashes.
    fn resume(&mut self, data: &Path, round: i64, tally: &mut Tally) -> Result<()> {
        for topic in self.topics.iter().filter(|topic| TORN.contains(&&*topic.name)) {
            appends::tear(data, topic)?;
        }
        let (manager, report) = self.open(data)?;
        let what = format!("round {round}: a killed broker leaves no marker");
        tally.check(&what, was_clean(&report, false));
        self.reads(&manager, &format!("round {round}, recovered"), tally)?;
        for topic in &mut self.topics {
            let log = ours::log(&manager, &topic.name)?;
            let batches = topic.later(round, now());
            appends::append(&log, topic, &batches)
                .with_context(|| format!("cannot append to {}", topic.name))?;
            if topic.name == topics::LOG_START {
                let middle = topic.model.end() - 11;
                appends::delete_before(&log, middle)?;
                topic.model.delete_before(middle);
            }
        }
        self.reads(&manager, &format!("round {round}, after our appends"), tally)?;
        if round == 2 {
            // Simulate a crash, so that Kafka has to recover our writes.
            manager.write_checkpoints();
            return Ok(());
        }
        ours::stop(&manager)
    }

    fn open(&self, data: &Path) -> Result<(LogManager, StartReport)> {
        let topics = self.topics.iter().map(|topic| (&*topic.name, &*topic.settings));
        ours::open(data, topics, None)
    }

    /// Checks our logs at both isolation levels.
    fn reads(&mut self, manager: &LogManager, when: &str, tally: &mut Tally) -> Result<()> {
        for topic in &self.topics {
            let log = ours::log(manager, &topic.name)?;
            for (isolation, name) in ISOLATIONS {
                let same = ours::view(&log, isolation)
                    .and_then(|view| topic.model.compare(isolation, &view));
                let what = format!("{when}: we read {} {name}", topic.name);
                self.compared += same.as_ref().copied().unwrap_or(0);
                tally.check(&what, same.map(drop));
            }
        }
        Ok(())
    }

    /// Checks the records that Kafka serves at both isolation levels.
    fn serves(&mut self, clients: &mut Clients, when: &str, tally: &mut Tally) {
        for topic in &self.topics {
            for (isolation, name) in ISOLATIONS {
                let end = topic.model.expected(isolation).end;
                let view = clients.read(&topic.name, name, end);
                let same = view.and_then(|view| topic.model.compare(isolation, &view));
                let what = format!("{when}: a consumer reads {} {name}", topic.name);
                self.compared += same.as_ref().copied().unwrap_or(0);
                tally.check(&what, same.map(drop));
            }
        }
    }
}

fn was_clean(report: &StartReport, expected: bool) -> Result<()> {
    let found: Vec<bool> = report.dirs.iter().map(|dir| dir.was_clean).collect();
    ensure!(found == [expected], "clean: {found:?}");
    Ok(())
}
