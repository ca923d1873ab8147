//! Alternates Kafka and `alluvium-broker` on one directory. Each serves the other's records and
//! appends more. Two turns end with SIGKILL.

use std::path::Path;

use alluvium_record_format::Codec;
use anyhow::{Result, ensure};
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::kafka::{Client, Kafka, Seen};
use xtask_rig::tally::{Tally, same_text};

use super::plan::PlannedRecord;
use super::scenarios::{self, CODECS};

/// The number of records per topic and turn.
const RECORDS: usize = 40;

/// Runs five turns, starting and ending with Kafka.
pub(super) fn check(kafka: &Kafka, work: &Path, tally: &mut Tally) -> Result<()> {
    workspace::empty_dir(work)?;
    let data = work.join("data");
    let binary = Broker::build()?;
    let mut topics = CODECS.map(|codec| Topic { codec, records: Vec::new() });
    for turn in 1..=5 {
        let log = work.join(format!("broker-{turn}.log"));
        let is_killed = matches!(turn, 3 | 4);
        let broker = if turn % 2 == 1 {
            kafka.start_broker(&data, &log, "")?
        } else {
            Broker::start(&binary, &data, &log, &[])?
        };
        serve(kafka, &broker.bootstrap(), turn, &mut topics, tally)?;
        if is_killed { broker.kill()? } else { broker.stop()? }
    }
    Ok(())
}

/// Checks the existing records, appends more and checks again.
fn serve(
    kafka: &Kafka,
    address: &str,
    turn: i64,
    topics: &mut [Topic],
    tally: &mut Tally,
) -> Result<()> {
    let mut client = Client::start(kafka, address)?;
    for topic in topics {
        let name = topic.name();
        if turn == 1 {
            let settings = ["internal.segment.bytes=6000", "index.interval.bytes=300"];
            client.create(&name, settings)?;
        } else {
            topic.read(&mut client, &format!("turn {turn}, after startup"), tally);
        }
        let codec = format!("compression.type={}", topic.codec.name());
        client.run(&["open", &name, &codec, "linger.ms=5"])?;
        topic.send(&mut client, turn)?;
        client.run(&["close", &name])?;
        topic.read(&mut client, &format!("turn {turn}, after producing"), tally);
    }
    Ok(())
}

/// A topic and every record that was acknowledged.
struct Topic {
    codec: Codec,
    records: Vec<Seen>,
}

impl Topic {
    fn name(&self) -> String {
        format!("topic-{}", self.codec.name())
    }

    fn send(&mut self, client: &mut Client, turn: i64) -> Result<()> {
        let name = self.name();
        let planned = scenarios::records(turn * 17, RECORDS);
        let to_send: Vec<Seen> = planned.iter().map(|record| record.seen(0, None)).collect();
        let sent = client.send(&name, &name, &to_send)?;
        for (record, (offset, _time)) in planned.iter().zip(sent) {
            let expected = self.end();
            ensure!(offset == expected, "{name}: appended at {offset}, expected {expected}");
            self.records.push(PlannedRecord::seen(record, offset, None));
        }
        Ok(())
    }

    fn end(&self) -> i64 {
        self.records.last().map_or(0, |last| last.offset + 1)
    }

    fn read(&self, client: &mut Client, when: &str, tally: &mut Tally) {
        for isolation in ["read_uncommitted", "read_committed"] {
            let seen = client.read(&self.name(), isolation, self.end());
            let same = seen.and_then(|(begin, end, records)| {
                ensure!((begin, end) == (0, self.end()), "offsets {begin}..{end}");
                let text = |records: &[Seen]| format!("{records:#?}");
                same_text(text(&records).as_bytes(), text(&self.records).as_bytes())
            });
            tally.check(&format!("{when}: {} {isolation}", self.name()), same);
        }
    }
}
