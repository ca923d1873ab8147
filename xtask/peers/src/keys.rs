//! Lookups by key. Loading the data takes long, so one process runs all turns.
//!
//! Each input line is `WORK SIDE COUNT`, and is answered with one figure.

use std::collections::hash_map::{Entry, HashMap};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Instant;
use std::{env, fs, io};

use alluvium_store::{Durability, Log, Record, Store};
use anyhow::{Context, Result, bail, ensure};
use rusqlite::{Connection, OptionalExtension};

use crate::aggregates::Aggregates;

const BATCH: u32 = 50;
const LOOKUPS: u32 = 100_000;

pub(crate) fn serve(dir: &Path) -> Result<()> {
    let (mut tables, mut aggregates, mut random) = (HashMap::new(), HashMap::new(), Random(1));
    for line in io::stdin().lines() {
        let line = line?;
        let [work, side, count] = line.split(' ').collect::<Vec<_>>()[..] else {
            bail!("cannot parse `{line}`")
        };
        let (path, count) = (dir.join(format!("{side}-{count}")), count.parse()?);
        let figure = match work {
            "buffered" => append(dir, Durability::Buffered, side, count)?,
            "synced" => append(dir, Durability::Synced, side, count)?,
            "closed" | "killed" => first_lookup(dir, work, count)?,
            "close" => tables.remove(&path).map(|_| 0.0).context("no such table")?,
            "latest" | "absent" | "get" => {
                cached(&mut tables, path, |it| Table::create(it, side, count))?.time(
                    work,
                    count,
                    &mut random,
                )?
            }
            _ => {
                let path = path.with_extension("events");
                cached(&mut aggregates, path, |it| Aggregates::create(it, side, count))?
                    .run(work, &mut random)?
            }
        };
        println!("{figure}");
    }
    Ok(())
}

fn cached<T>(
    all: &mut HashMap<PathBuf, T>,
    path: PathBuf,
    create: impl FnOnce(&Path) -> Result<T>,
) -> Result<&mut T> {
    Ok(match all.entry(path) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => {
            let created = create(entry.key())?;
            // No turn competes with the writeback.
            ensure!(Command::new("sync").arg("--file-system").arg(entry.key()).status()?.success());
            entry.insert(created)
        }
    })
}

/// A linear congruential generator.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 32) as u32 % bound
    }
}

/// Returns distinct keys in a scattered order, so that absent keys sort between present ones.
pub(crate) fn key(number: u32) -> String {
    format!("account-{:08x}", number.wrapping_mul(0x9e37_79b1))
}

pub(crate) fn value(number: u32) -> &'static [u8] {
    static POOL: LazyLock<Vec<u8>> = LazyLock::new(crate::queue::pool);
    &POOL[number as usize % (POOL.len() - 200)..][..200]
}

fn open(dir: &Path, durability: Durability) -> Result<Log> {
    Ok(Store::options().durability(durability).open(dir)?.log("table")?)
}

fn fill(log: &Log, numbers: Range<u32>) -> Result<()> {
    for first in numbers.step_by(BATCH as usize) {
        log.append((first..first + BATCH).map(|it| Record::new(key(it), value(it))))?;
    }
    Ok(())
}

enum Table {
    Alluvium(Log),
    Sqlite(Connection),
    Fjall { keyspace: fjall::Keyspace, _database: fjall::Database },
}

impl Table {
    fn create(path: &Path, side: &str, count: u32) -> Result<Self> {
        if side == "alluvium" {
            let log = open(path, Durability::Buffered)?;
            return fill(&log, 0..count).map(|()| Self::Alluvium(log));
        }
        if side == "fjall" {
            let database = fjall::Database::builder(path).open()?;
            let keyspace = database.keyspace("table", fjall::KeyspaceCreateOptions::default)?;
            (0..count).try_for_each(|it| keyspace.insert(key(it), value(it)))?;
            return Ok(Self::Fjall { keyspace, _database: database });
        }
        let db = Connection::open(path)?;
        db.execute_batch("CREATE TABLE log (id INTEGER PRIMARY KEY, key TEXT, value BLOB); BEGIN")?;
        for it in 0..count {
            db.prepare_cached("INSERT INTO log VALUES (?, ?, ?)")?.execute((
                it,
                key(it),
                value(it),
            ))?;
        }
        db.execute_batch("CREATE INDEX keys ON log (key); COMMIT; PRAGMA journal_mode = WAL")?;
        Ok(Self::Sqlite(db))
    }

    fn latest(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(match self {
            Self::Alluvium(log) => log.latest(key)?.and_then(|it| it.value),
            Self::Fjall { keyspace, .. } => keyspace.get(key)?.map(|it| it.to_vec()),
            Self::Sqlite(db) => {
                let sql = "SELECT value FROM log WHERE key = ? ORDER BY id DESC LIMIT 1";
                db.prepare_cached(sql)?.query_row([key], |it| it.get(0)).optional()?
            }
        })
    }

    fn get(&self, offset: u32) -> Result<Option<Vec<u8>>> {
        Ok(match self {
            Self::Alluvium(log) => log.get(offset.into())?.and_then(|it| it.value),
            Self::Sqlite(db) => db
                .prepare_cached("SELECT value FROM log WHERE id = ?")?
                .query_row([offset], |it| it.get(0))?,
            Self::Fjall { .. } => bail!("fjall has no offsets"),
        })
    }

    /// Returns the microseconds per lookup of a uniformly random record.
    fn time(&self, work: &str, count: u32, random: &mut Random) -> Result<f64> {
        let first = if work == "absent" { count } else { 0 };
        let numbers = (0..LOOKUPS).map(|_| first + random.below(count));
        let (wanted, start) = (numbers.map(|it| (it, key(it))).collect::<Vec<_>>(), Instant::now());
        for (number, key) in &wanted {
            let found = if work == "get" { self.get(*number) } else { self.latest(key) }?;
            ensure!(
                found.as_deref() == (first == 0).then(|| value(*number)),
                "wrong value for {key}"
            );
        }
        Ok(start.elapsed().as_secs_f64() * 1e6 / f64::from(LOOKUPS))
    }
}

/// Returns the seconds to append `count` records. Side `polled` looks up a key every 100 batches,
/// so that it also pays for indexing them all.
fn append(dir: &Path, durability: Durability, side: &str, count: u32) -> Result<f64> {
    let dir = tempfile::tempdir_in(dir)?;
    let log = open(dir.path(), durability)?;
    fill(&log, 0..BATCH)?;
    ensure!(side == "unindexed" || log.latest(key(0))?.is_some());
    let (start, step) = (Instant::now(), count.min(100 * BATCH));
    for first in (0..count).step_by(step as usize) {
        fill(&log, first..first + step)?;
        ensure!(side != "polled" || log.latest(key(first))?.is_some());
    }
    Ok(start.elapsed().as_secs_f64())
}

/// Fills an indexed log, and exits with or without closing it.
pub(crate) fn write(dir: &Path, end: &str, count: u32) -> Result<()> {
    let log = open(dir, Durability::Synced)?;
    log.latest(key(0))?;
    fill(&log, 0..count)?;
    if end == "killed" {
        std::process::exit(0);
    }
    Ok(())
}

/// Returns the bytes that the first lookup of the oldest key reads, per byte of the active segment.
fn first_lookup(dir: &Path, end: &str, count: u32) -> Result<f64> {
    let (dir, mut writer) = (tempfile::tempdir_in(dir)?, Command::new(env::current_exe()?));
    ensure!(
        writer.args(["write-keys", end, &count.to_string()]).arg(dir.path()).status()?.success()
    );
    let bytes_read = || -> Result<f64> {
        let text = fs::read_to_string("/proc/thread-self/io")?;
        Ok(text.split_whitespace().nth(1).context("no `rchar`")?.parse()?)
    };
    let (log, before) = (open(dir.path(), Durability::Synced)?, bytes_read()?);
    ensure!(log.latest(key(0))?.is_some());
    Ok((bytes_read()? - before) / f64::from(log.raw().segments().last().context("no segment")?.1))
}
