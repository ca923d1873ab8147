//! Engines whose append is an atomic write of one record to each of two logs.

use std::path::Path;
use std::sync::{Arc, Mutex};

use alluvium_store::{AtomicWrite, Log, Record, Store};
use anyhow::{Result, ensure};
use rusqlite::Connection;

use crate::durable::Engine;

pub(crate) struct Alluvium(Store, [Log; 2]);

impl Alluvium {
    fn write(&self, payload: &[u8]) -> AtomicWrite {
        self.1
            .iter()
            .fold(self.0.atomic(), |write, log| write.append(log, [Record::unkeyed(payload)]))
    }
}

impl Engine for Alluvium {
    fn open(dir: &Path, _: usize) -> Result<Self> {
        let store = Store::open(dir)?;
        Ok(Self(store.clone(), [store.log("debits")?, store.log("credits")?]))
    }

    fn append(&self, _: usize, _: u64, payload: &[u8]) -> Result<()> {
        Ok(self.write(payload).commit().map(drop)?)
    }

    async fn append_async(
        self: &Arc<Self>,
        _: usize,
        _: u64,
        payload: &'static [u8],
    ) -> Result<()> {
        Ok(self.write(payload).commit_async().await.map(drop)?)
    }

    fn count(&self) -> Result<Option<usize>> {
        Ok(self.1.iter().map(|log| log.records(..).flatten().count()).min())
    }
}

/// The writers share one connection, because only one can hold the write lock.
pub(crate) struct Sqlite(Mutex<Connection>);

impl Engine for Sqlite {
    fn open(dir: &Path, _: usize) -> Result<Self> {
        let connection = Connection::open(dir.join("bank.db"))?;
        connection.execute_batch(
            "PRAGMA journal_mode = WAL;
             PRAGMA synchronous = FULL;
             CREATE TABLE debits (id INTEGER PRIMARY KEY, payload BLOB NOT NULL);
             CREATE TABLE credits (id INTEGER PRIMARY KEY, payload BLOB NOT NULL);",
        )?;
        let mode: String = connection.pragma_query_value(None, "journal_mode", |row| row.get(0))?;
        ensure!(mode == "wal", "SQLite's journal mode is {mode}, not wal");
        Ok(Self(connection.into()))
    }

    fn append(&self, _: usize, _: u64, payload: &[u8]) -> Result<()> {
        let connection = self.0.lock().expect("a thread panicked");
        connection.prepare_cached("BEGIN")?.execute([])?;
        connection
            .prepare_cached("INSERT INTO debits (payload) VALUES (?1)")?
            .execute([payload])?;
        connection
            .prepare_cached("INSERT INTO credits (payload) VALUES (?1)")?
            .execute([payload])?;
        connection.prepare_cached("COMMIT")?.execute([])?;
        Ok(())
    }

    fn count(&self) -> Result<Option<usize>> {
        let connection = self.0.lock().expect("a thread panicked");
        let count: u32 =
            connection.query_row("SELECT count(*) FROM credits", [], |it| it.get(0))?;
        Ok(Some(count as usize))
    }
}
