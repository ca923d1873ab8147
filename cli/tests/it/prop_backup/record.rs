//! Batches of one record, and what a consumer reads from them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use alluvium_record_format::{
    Batch, BatchBuilder, BatchSettings, ControlRecord, Decompressor, Entries, Position,
    SimpleRecord, Timestamp,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    /// Part of the transaction that the next marker ends. Each log has one producer.
    Transactional,
    Commit,
    Abort,
}

impl Kind {
    pub(super) fn is_marker(self) -> bool {
        matches!(self, Self::Commit | Self::Abort)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) offset: i64,
    pub(super) kind: Kind,
    pub(super) key: Vec<u8>,
    /// Unique in a history, except for a marker.
    pub(super) value: Option<Vec<u8>>,
    /// The time from which the cleaner may remove a tombstone or marker.
    pub(super) horizon: Option<Timestamp>,
    pub(super) batch: Vec<u8>,
}

/// The latest value of each key.
pub(super) type Table = BTreeMap<String, String>;

impl Record {
    pub(super) fn epoch(&self) -> i32 {
        i32::from_be_bytes(self.batch[12..16].try_into().unwrap())
    }

    pub(super) fn encode(&mut self, settings: BatchSettings, time: Timestamp) {
        let record = SimpleRecord::new().timestamp(time).key(&self.key);
        let mut batch = BatchBuilder::new(settings.control(self.kind.is_marker()));
        let appended = match self.value.as_deref() {
            value if self.kind.is_marker() => batch
                .append_control(Some(time), &ControlRecord::parse(Some(&self.key), value).unwrap()),
            Some(value) => batch.append(&record.value(value)),
            None => batch.append(&record),
        };
        appended.unwrap();
        self.batch = batch.finish().unwrap().to_vec();
    }

    /// Rewrites the batch with a delete horizon, as the cleaner does.
    pub(super) fn expire_at(&mut self, horizon: Timestamp) {
        let batch = Batch::parse(&self.batch, Position::new(0)).unwrap();
        let time = Timestamp::new(i64::from_be_bytes(self.batch[35..43].try_into().unwrap()));
        self.encode(BatchSettings::of(batch.header()).delete_horizon(horizon), time);
        self.horizon = Some(horizon);
    }
}

/// Reads a partition. As for a consumer, the transaction indexes tell which markers are aborts.
pub(super) fn read(dir: &Path) -> Vec<Record> {
    let concat = |extension: &str| -> Vec<u8> {
        let names = testkit::names(dir).into_iter().filter(|it| it.ends_with(extension));
        names.flat_map(|it| fs::read(dir.join(it)).unwrap()).collect()
    };
    let (log, index, mut decompressor) =
        (concat(".log"), concat(".txnindex"), Decompressor::default());
    let aborts: BTreeSet<_> = index.chunks(34).map(|it| &it[18..26]).collect();
    let mut all = Vec::new();
    for entry in Entries::new(&log, Position::new(0)).map(Result::unwrap) {
        let batch = Batch::parse(entry.bytes(), Position::new(0)).unwrap();
        let (offset, attributes) = (entry.last_offset().get(), batch.header().attributes());
        let kind = match (attributes.is_control(), attributes.is_transactional()) {
            (true, _) if aborts.contains(&offset.to_be_bytes()[..]) => Kind::Abort,
            (true, _) => Kind::Commit,
            (_, true) => Kind::Transactional,
            _ => Kind::Plain,
        };
        let mut records = decompressor.records(&batch, 1 << 10).unwrap();
        let record = records.next_record().unwrap().unwrap();
        let (key, value) = (record.key().unwrap().to_vec(), record.value().map(<[u8]>::to_vec));
        all.push(Record { offset, kind, key, value, horizon: None, batch: entry.bytes().to_vec() });
    }
    all
}

/// Returns the first offset of the open transaction.
pub(super) fn first_unstable(records: &[Record]) -> Option<i64> {
    let unmarked = records.rsplit(|it| it.kind.is_marker()).next()?;
    unmarked.iter().find(|it| it.kind == Kind::Transactional).map(|it| it.offset)
}

/// Returns the records that a `read_committed` consumer receives.
pub(super) fn committed(records: &[Record]) -> impl Iterator<Item = &Record> {
    let end = first_unstable(records).unwrap_or(i64::MAX);
    let visible = records.split_inclusive(|it| it.kind.is_marker()).flat_map(|chunk| {
        let commits = chunk.last().unwrap().kind == Kind::Commit;
        chunk.iter().filter(move |it| it.kind == Kind::Plain || (commits && !it.kind.is_marker()))
    });
    visible.filter(move |it| it.offset < end)
}

pub(super) fn table(records: &[Record]) -> Table {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let latest: BTreeMap<_, _> = committed(records).map(|it| (&it.key, &it.value)).collect();
    latest.into_iter().filter_map(|it| Some((text(it.0), text(it.1.as_ref()?)))).collect()
}

/// Returns whether a consumer of `part` receives only records that one of `whole` receives.
pub(super) fn is_subset(part: &[Record], whole: &[Record]) -> bool {
    let all: BTreeSet<_> = committed(whole).map(|it| (it.offset, &it.key, &it.value)).collect();
    committed(part).all(|it| all.contains(&(it.offset, &it.key, &it.value)))
}
