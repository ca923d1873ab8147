//! The questions to an open log.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_log_manager::{Isolation, Log, Offset, OffsetQuery, ReadOptions};
use alluvium_record_format::{Entries, Entry, Position};
use anyhow::{Context, Result, ensure};

use super::history::Model;

/// The answer to each question, or `None` for an error.
pub(super) type Answers = BTreeMap<String, Option<String>>;
/// A question, and the call that answers it.
pub(super) type Question<'a> = (String, Box<dyn Fn() -> Result<String> + 'a>);
/// The bytes of a fetch, and the producer and first offset of each aborted transaction.
pub(super) type Fetched = (Vec<u8>, Vec<(i64, i64)>);

/// Less than two batches, so that a fetch starts at each batch and ends inside the next.
pub(super) const FETCH_BYTES: u32 = 120;
/// The steps whose timestamps are looked up.
pub(super) const STEPS: [usize; 9] = [1, 3, 6, 8, 12, 19, 24, 29, 35];

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) offset: i64,
    pub(super) key: String,
    pub(super) value: Option<String>,
}

impl Row {
    pub(super) fn new(offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
        Self { offset, key: key.map(text).unwrap_or_default(), value: value.map(text) }
    }
}

pub(super) fn list(records: &[Row]) -> String {
    let show =
        |it: &Row| format!("{}:{}={}", it.offset, it.key, it.value.as_deref().unwrap_or("-"));
    records.iter().map(show).collect::<Vec<_>>().join(" ")
}

/// Returns the table that the records build.
pub(super) fn rows(records: &[Row]) -> String {
    let table: BTreeMap<_, _> = records.iter().map(|it| (&it.key, &it.value)).collect();
    let live = table.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    format!("{:?}", live.collect::<Vec<_>>())
}

pub(super) fn question<'a>(name: String, ask: impl Fn() -> Result<String> + 'a) -> Question<'a> {
    (name, Box::new(ask))
}

/// Asks each question. `turn` selects the first, because it can repair what the others would meet.
pub(super) fn ask(mut questions: Vec<Question<'_>>, turn: usize, answers: &mut Answers) {
    let first = turn % questions.len().max(1);
    questions.rotate_left(first);
    answers.extend(questions.into_iter().map(|(name, ask)| (name, ask().ok())));
}

pub(super) fn of_log<'a>(topic: &str, log: &'a Log, model: &Model) -> Vec<Question<'a>> {
    let name = |it: &str| format!("{topic} {it}");
    let look_up = move |query| Ok(format!("{:?}", log.offset_for(query)?.map(|it| it.offset)));
    let mut all = vec![
        question(name("reader"), || Ok(list(&read(log)?))),
        question(name("reader rows"), || Ok(rows(&read(log)?))),
        question(name("fetch"), || Ok(list(&fetch(log, FETCH_BYTES)?))),
        question(name("fetch rows"), || Ok(rows(&fetch(log, 1 << 20)?))),
        question(name("bytes"), || {
            let fetch = |start| {
                let it =
                    log.read_bytes(Offset::new(start), 1 << 20, Isolation::TxnCommitted, true)?;
                let aborted = it.aborted.iter().flatten();
                let aborted = aborted.map(|it| (it.producer_id.get(), it.first_offset.get()));
                Ok((it.records.to_vec(), aborted.collect()))
            };
            Ok(list(&consume(earliest(log)?..log.high_watermark().get(), fetch)?))
        }),
        question(name("range"), || {
            let mut bytes = Vec::new();
            log.read_range(..)?.iter().try_for_each(|it| it.read_to(&mut bytes))?;
            Ok(list(&decode((bytes, Vec::new()), &mut 0)?))
        }),
        question(name("newest"), move || look_up(OffsetQuery::MaxTimestamp)),
        question(name("end"), || end(log)),
    ];
    for step in STEPS {
        let query = OffsetQuery::AtOrAfter(model.time(topic, step).into());
        all.push(question(name(&format!("time {step}")), move || look_up(query)));
    }
    all
}

pub(super) fn read(log: &Log) -> Result<Vec<Row>> {
    let records = log.reader(ReadOptions::new()).into_iter().collect::<Result<Vec<_>, _>>()?;
    let row = |it: alluvium_log_manager::OwnedRecord| {
        Row::new(it.offset.get(), it.key.as_deref(), it.value.as_deref())
    };
    Ok(records.into_iter().map(row).collect())
}

/// Returns the log end offset. A recovery point past it is reported as a loss, and the log
/// continues after that.
pub(super) fn end(log: &Log) -> Result<String> {
    let end = log.log_end_offset();
    ensure!(log.missing_offsets()?.iter().all(|it| it.offsets.end < end), "the end is lost");
    Ok(end.to_string())
}

fn earliest(log: &Log) -> Result<i64> {
    Ok(log.offset_for(OffsetQuery::Earliest)?.context("no start")?.offset.get())
}

pub(super) fn fetch(log: &Log, max_bytes: u32) -> Result<Vec<Row>> {
    consume(earliest(log)?..log.high_watermark().get(), |start| {
        let (it, mut bytes) =
            (log.read(Offset::new(start), max_bytes, Isolation::TxnCommitted, true)?, Vec::new());
        it.slice.iter().try_for_each(|it| it.read_to(&mut bytes))?;
        let aborted = it.aborted.iter().flatten();
        Ok((bytes, aborted.map(|it| (it.producer_id.get(), it.first_offset.get())).collect()))
    })
}

/// Reads `offsets` as a Kafka consumer does. One that waits for ever has no answer.
pub(super) fn consume(
    offsets: std::ops::Range<i64>,
    fetch: impl Fn(i64) -> Result<Fetched>,
) -> Result<Vec<Row>> {
    let (mut next, mut all) = (offsets.start, Vec::new());
    while next < offsets.end {
        let start = next;
        all.extend(decode(fetch(start)?, &mut next)?);
        ensure!(next > start, "the consumer waits at offset {start}");
    }
    Ok(all)
}

/// Returns the committed records from offset `next` on, and advances it. A batch with a wrong CRC
/// becomes a record, because most clients would deliver it.
fn decode((bytes, mut aborted): Fetched, next: &mut i64) -> Result<Vec<Row>> {
    let (mut rows, mut hidden) = (Vec::new(), BTreeSet::new());
    for entry in Entries::new(&bytes, Position::new(0)).map_while(Result::ok) {
        let last = entry.last_offset().get();
        let start = std::mem::replace(next, last.saturating_add(1));
        let (Ok(()), Entry::Batch(batch)) = (entry.verify_crc(), &entry) else {
            rows.push(Row::new(last, Some(b"corrupt"), Some(b"batch")));
            continue;
        };
        let (producer, attributes) =
            (batch.header().producer_id_raw(), batch.header().attributes());
        hidden.extend(aborted.extract_if(.., |it| it.1 <= last).map(|it| it.0));
        for record in batch.records()? {
            let record = record?;
            if attributes.is_control() {
                // The key ends in the type, which is 0 for an abort.
                if record.key().is_some_and(|it| it.ends_with(&[0])) {
                    hidden.remove(&producer);
                }
            } else if record.offset().get() >= start && !hidden.contains(&producer) {
                rows.push(Row::new(record.offset().get(), record.key(), record.value()));
            }
        }
    }
    Ok(rows)
}
