//! An event store: loads one aggregate, then durably appends an event unless it has changed.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;
use std::{fs, thread};

use alluvium_store::{Durability, ErrorKind, Log, Record, Store};
use anyhow::{Result, ensure};
use rusqlite::Connection;

use crate::keys::{Random, key, value};

/// The initial events of each aggregate. Each is a batch of its own.
const EVENTS: u32 = 5;
const COMMANDS: u32 = 8_000;

pub(crate) struct Aggregates {
    engine: Engine,
    path: PathBuf,
    count: u32,
    events: u32,
}

enum Engine {
    Alluvium(Log),
    /// The writers share one connection, because only one can hold the write lock.
    Sqlite(Mutex<Connection>),
}

impl Aggregates {
    pub(crate) fn create(path: &Path, side: &str, count: u32) -> Result<Self> {
        let events = EVENTS * count;
        let engine = if side == "alluvium" {
            let log =
                Store::options().durability(Durability::Buffered).open(path)?.log("events")?;
            (0..events).try_for_each(move |it| {
                log.append([Record::new(key(it % count), value(it))]).map(drop)
            })?;
            Engine::Alluvium(Store::open(path)?.log("events")?)
        } else {
            let db = Connection::open(path)?;
            db.execute_batch(
                "CREATE TABLE events (stream TEXT, version INTEGER, data BLOB,
                    PRIMARY KEY (stream, version)) WITHOUT ROWID;
                 BEGIN",
            )?;
            (0..events).try_for_each(|it| insert(&db, it % count, it / count).map(drop))?;
            db.execute_batch("COMMIT; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")?;
            Engine::Sqlite(db.into())
        };
        Ok(Self { engine, path: path.into(), count, events })
    }

    /// Returns the number of `files`, or the seconds per command with this many writers.
    pub(crate) fn run(&mut self, work: &str, random: &mut Random) -> Result<f64> {
        if work == "files" {
            return Ok(count_files(&self.path)?.into());
        }
        let (writers, start) = (work.parse::<u32>()?, Instant::now());
        let write = |mut random: Random| {
            for number in (0..COMMANDS / writers).map(|_| random.below(self.count)) {
                while !self.engine.try_command(number)? {}
            }
            anyhow::Ok(())
        };
        thread::scope(|scope| {
            let seeds = (0..writers).map(|_| Random(random.below(u32::MAX).into()));
            let threads: Vec<_> = seeds.map(|it| scope.spawn(move || write(it))).collect();
            threads.into_iter().try_for_each(|it| it.join().expect("a writer panicked"))
        })?;
        let seconds = start.elapsed().as_secs_f64();
        self.events += COMMANDS;
        ensure!(self.engine.event_count()? == self.events, "events are missing");
        Ok(seconds / f64::from(COMMANDS))
    }
}

impl Engine {
    /// Returns `false` after a conflict.
    fn try_command(&self, number: u32) -> Result<bool> {
        let stream = key(number);
        match self {
            Self::Alluvium(log) => {
                let past = log.key_records(&stream).collect::<Result<Vec<_>, _>>()?;
                ensure!(past.len() >= EVENTS as usize);
                let (version, event) =
                    (past.last().map(|it| it.offset), Record::new(&stream, value(number)));
                match log.append_if_latest(&stream, version, [event]) {
                    Err(error) if error.kind() == ErrorKind::Conflict => Ok(false),
                    appended => Ok(appended.map(|_| true)?),
                }
            }
            Self::Sqlite(db) => {
                let db = db.lock().expect("a writer panicked");
                let mut load =
                    db.prepare_cached("SELECT data FROM events WHERE stream = ? ORDER BY version")?;
                let past = load
                    .query_map([&stream], |it| it.get(0))?
                    .collect::<Result<Vec<Vec<u8>>, _>>()?;
                ensure!(past.len() >= EVENTS as usize);
                insert(&db, number, past.len().try_into()?)
            }
        }
    }

    fn event_count(&self) -> Result<u32> {
        Ok(match self {
            Self::Alluvium(log) => log.readable_end_offset().try_into()?,
            Self::Sqlite(db) => db.lock().expect("a writer panicked").query_row(
                "SELECT count(*) FROM events",
                [],
                |it| it.get(0),
            )?,
        })
    }
}

fn insert(db: &Connection, number: u32, version: u32) -> Result<bool> {
    let mut insert = db.prepare_cached("INSERT OR IGNORE INTO events VALUES (?, ?, ?)")?;
    Ok(insert.execute((key(number), version, value(number)))? == 1)
}

fn count_files(path: &Path) -> Result<u32> {
    if path.is_dir() { fs::read_dir(path)?.map(|it| count_files(&it?.path())).sum() } else { Ok(1) }
}
