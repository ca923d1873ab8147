//! Checks that Kafka serves the output of `alluvium salvage`: every record outside the corrupt
//! batches, at both isolation levels.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use alluvium_record_format::{Codec, Entries, Entry, Position};
use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::{Client, Kafka, Seen};
use xtask_rig::tally::{Tally, same_text};

use super::scenarios::{self, CODECS};
use crate::conformance::Alluvium;

/// The number of transactions per topic. One in three is aborted.
const TRANSACTIONS: i64 = 12;

/// Produces transactions through Kafka, corrupts and salvages them, and restarts Kafka.
pub(super) fn check(kafka: &Kafka, work: &Path, tally: &mut Tally) -> Result<()> {
    workspace::empty_dir(work)?;
    let alluvium = Alluvium::build()?;
    let data = work.join("data");
    let broker = kafka.start_broker(&data, &work.join("broker-1.log"), "")?;
    let mut client = Client::start(kafka, &broker.bootstrap())?;
    let topics = CODECS.map(|codec| Topic::write(&mut client, codec));
    drop(client);
    broker.stop()?;
    let mut topics = topics.into_iter().collect::<Result<Vec<Topic>>>()?;
    for topic in &mut topics {
        topic.damage(&data)?;
        let salvaged = topic.salvage(&alluvium, &data, work);
        tally.check(&format!("{} is salvaged", topic.name), salvaged);
    }
    let broker = kafka.start_broker(&data, &work.join("broker-2.log"), "")?;
    let mut client = Client::start(kafka, &broker.bootstrap())?;
    for topic in &topics {
        topic.read(&mut client, tally);
        tally.check(&format!("{} takes more", topic.name), topic.more(&mut client));
    }
    broker.stop()
}

/// A topic and every record that was acknowledged.
struct Topic {
    name: String,
    /// Each record, and whether its transaction was aborted.
    records: Vec<(Seen, bool)>,
    end: i64,
    /// The offset ranges of the corrupted batches.
    lost: Vec<RangeInclusive<i64>>,
}

impl Topic {
    fn write(client: &mut Client, codec: Codec) -> Result<Self> {
        let name = format!("salvaged-{}", codec.name());
        let mut topic = Self { name, records: Vec::new(), end: 0, lost: Vec::new() };
        let name = &*topic.name;
        let bytes = if codec == Codec::None { 6000 } else { 2000 };
        let segment = format!("internal.segment.bytes={bytes}");
        client.create(name, [&*segment, "index.interval.bytes=300"])?;
        let (id, codec) =
            (format!("transactional.id={name}"), format!("compression.type={}", codec.name()));
        client.run(&["open", name, &id, &codec, "linger.ms=5"])?;
        for number in 0..TRANSACTIONS {
            let is_aborted = number % 3 == 2;
            client.run(&["begin", name])?;
            let planned = scenarios::records(number * 17, 20);
            let to_send: Vec<Seen> = planned.iter().map(|record| record.seen(0, None)).collect();
            let sent = client.send(name, name, &to_send)?;
            for (record, (offset, _time)) in planned.iter().zip(sent) {
                topic.records.push((record.seen(offset, None), is_aborted));
                topic.end = offset + 1;
            }
            client.run(&["end", name, if is_aborted { "abort" } else { "commit" }])?;
            // The transaction marker takes an offset.
            topic.end += 1;
        }
        client.run(&["close", name])?;
        Ok(topic)
    }

    fn dir(&self, data: &Path) -> PathBuf {
        data.join(format!("{}-0", self.name))
    }

    /// Flips a bit in the middle of the first segment and of a later one.
    fn damage(&mut self, data: &Path) -> Result<()> {
        let logs = workspace::segments(&self.dir(data))?;
        ensure!(logs.len() > 2, "{} has {} segments", self.name, logs.len());
        for path in [&logs[0], &logs[logs.len() / 2]] {
            let mut bytes = fs::read(path)?;
            let (at, offsets) = middle(&bytes).context("a segment has no records")?;
            bytes[at] ^= 4;
            fs::write(path, bytes)?;
            self.lost.push(offsets);
        }
        Ok(())
    }

    /// Replaces the corrupt partition with its salvaged copy.
    fn salvage(&self, alluvium: &Alluvium, data: &Path, work: &Path) -> Result<()> {
        let (dir, out) = (self.dir(data), work.join("rescue").join(format!("{}-0", self.name)));
        let args = ["salvage".as_ref(), dir.as_os_str(), out.as_os_str()];
        let run = alluvium.output(work, &args)?;
        let printed = String::from_utf8_lossy(&run.stdout);
        ensure!(run.status.code() == Some(1), "{}, {printed}", run.status);
        fs::remove_dir_all(&dir)?;
        workspace::run(workspace::command("mv").arg(&out).arg(&dir))
    }

    /// Returns the records that a consumer must see.
    fn expected(&self, isolation: &str) -> Vec<&Seen> {
        let is_kept = |offset| !self.lost.iter().any(|lost| lost.contains(&offset));
        let is_seen = |aborted: bool| isolation == "read_uncommitted" || !aborted;
        let records = self.records.iter();
        let seen = records.filter(|(seen, aborted)| is_kept(seen.offset) && is_seen(*aborted));
        seen.map(|(seen, _)| seen).collect()
    }

    fn read(&self, client: &mut Client, tally: &mut Tally) {
        for isolation in ["read_uncommitted", "read_committed"] {
            let seen = client.read(&self.name, isolation, self.end);
            let same = seen.and_then(|(begin, end, records)| {
                // The log keeps its start, even if its whole first segment is lost.
                ensure!((begin, end) == (0, self.end), "offsets {begin}..{end}");
                let expected = self.expected(isolation);
                ensure!(expected.len() < self.records.len(), "nothing was lost");
                let (ours, theirs) = (format!("{expected:#?}"), format!("{records:#?}"));
                same_text(theirs.as_bytes(), ours.as_bytes())
            });
            tally.check(&format!("a consumer reads {} {isolation}", self.name), same);
        }
    }

    /// Checks that Kafka appends at the previous log end offset.
    fn more(&self, client: &mut Client) -> Result<()> {
        let name = format!("{}-more", self.name);
        client.run(&["open", &name])?;
        let record = scenarios::records(3, 1)[0].seen(0, None);
        let sent = client.send(&name, &self.name, &[record])?;
        let offsets: Vec<i64> = sent.iter().map(|(offset, _)| *offset).collect();
        ensure!(offsets == [self.end], "appended at {offsets:?}, expected {}", self.end);
        Ok(())
    }
}

/// Returns the position of the middle data batch's last byte, and the batch's offsets.
fn middle(log: &[u8]) -> Option<(usize, RangeInclusive<i64>)> {
    let mut batches = Vec::new();
    let mut at = 0;
    for entry in Entries::new(log, Position::new(0)) {
        let Ok(Entry::Batch(batch)) = entry else { break };
        let header = batch.header();
        at += usize::try_from(header.size_bytes()).ok()?;
        if !header.attributes().is_control() {
            let offsets = header.base_offset().get()..=header.last_offset().get();
            batches.push((at - 1, offsets));
        }
    }
    let middle = batches.len() / 2;
    batches.into_iter().nth(middle)
}
