//! Writes and opens a directory through each host of a log.

use std::path::{Path, PathBuf};
use std::time::Duration;

use alluvium_cleaner::{LogCleaner, clean_log};
use alluvium_log_manager::{
    BrokerConfig, Log, LogConfig, LogManager, NewLog, SimpleRecord, TopicPartition,
};
use alluvium_store::{Config, Record, Store, StoredRecord};
use anyhow::{Result, bail};
use xtask_rig::broker::Broker;

use super::answers::{self, Answers, Question, Row, ask, list, question, rows};
use super::history::{EVENTS, Model, TABLE, Writer, config};
use super::image::{Image, scratch};
use super::{Shutdown, broker};

pub(super) enum Host {
    Log,
    Manager,
    Store,
    Broker(PathBuf),
}

/// The logs of a host in this process.
struct Opened {
    /// A log that cannot be opened is absent.
    logs: Vec<(&'static str, Log)>,
    owner: Owner,
}

enum Owner {
    None,
    Manager(LogManager, LogCleaner),
    Store(Store),
}

impl Host {
    pub(super) fn named(name: &str, broker: Option<&Path>) -> Result<Self> {
        Ok(match name {
            "log" => Self::Log,
            "manager" => Self::Manager,
            "store" => Self::Store,
            "broker" => Self::Broker(broker.map_or_else(Broker::build, |it| Ok(it.into()))?),
            _ => bail!("unknown host `{name}`; expected log, manager, store or broker"),
        })
    }

    /// Returns the files that the two histories leave.
    pub(super) fn write(&self, shutdown: Shutdown) -> Result<(Image, Model)> {
        let (dir, mut model) = (scratch()?, Model::default());
        if let Self::Broker(program) = self {
            broker::write(program, dir.path(), &mut model, shutdown)?;
            return Ok((Image::read(dir.path())?, model));
        }
        let opened = self.open(dir.path(), true)?;
        for (history, (topic, log)) in [EVENTS, TABLE].into_iter().zip(&opened.logs) {
            let of_store = opened.store().map(|it| it.log(topic)).transpose()?;
            let writer = of_store.as_ref().map_or(Writer::Raw(log), Writer::Store);
            model.write(history, writer, &|| opened.compact(log))?;
        }
        if let Some(store) = opened.store() {
            store.log(EVENTS.0)?.consumer("reader")?.ack(2)?;
            store.log(TABLE.0)?.latest("absent")?;
        }
        if shutdown == Shutdown::Closed {
            opened.close()?;
        }
        // Background flushes must not change the files while they are copied.
        std::thread::sleep(Duration::from_millis(100));
        Ok((Image::read(dir.path())?, model))
    }

    pub(super) fn ask(&self, dir: &Path, model: &Model, turn: usize) -> Result<Answers> {
        if let Self::Broker(program) = self {
            return broker::ask(program, dir, model, turn);
        }
        let (opened, mut answers) = (self.open(dir, false)?, Answers::new());
        let mut questions = Vec::new();
        for (topic, log) in &opened.logs {
            questions.extend(answers::of_log(topic, log, model));
            questions.extend(opened.store().into_iter().flat_map(|it| of_store(it, topic, model)));
        }
        // A compaction must also be safe if no read has met the fault.
        if !turn.is_multiple_of(3) || turn == 0 {
            ask(questions, turn / 3, &mut answers);
        }
        for (topic, log) in &opened.logs {
            answers.insert(format!("{topic} append"), opened.append(topic, log).ok());
            // A failed pass must leave the records too.
            drop(opened.maintain(topic, log, model));
            let show = |mut all: Vec<Row>| {
                let is_table = *topic == TABLE.0;
                all.retain(|it| it.key != "z" && (is_table || it.offset >= model.limit.1));
                if is_table { rows(&all) } else { list(&all) }
            };
            answers.insert(format!("{topic} later rows"), answers::read(log).map(show).ok());
            let fetched = answers::fetch(log, 1 << 20).map(show);
            answers.insert(format!("{topic} later fetched rows"), fetched.ok());
        }
        Ok(answers)
    }

    fn open(&self, dir: &Path, is_new: bool) -> Result<Opened> {
        let owner = match self {
            Self::Manager => {
                let config = BrokerConfig::builder().log_dirs(vec![dir.into()]).build()?;
                let manager = LogManager::start(config)?;
                let cleaner = LogCleaner::for_manager(&manager);
                cleaner.reconfigure(cleaner.config().dedupe_buffer_bytes(1 << 20))?;
                Owner::Manager(manager, cleaner)
            }
            Self::Store => Owner::Store(
                Store::options().maintenance_interval(Duration::from_hours(1)).open(dir)?,
            ),
            Self::Log | Self::Broker(_) => Owner::None,
        };
        let open = |topic: &'static str| -> Result<_> {
            let keys = if is_new { config(topic) } else { Vec::new() };
            let path = dir.join(format!("{topic}-0"));
            let log = match &owner {
                Owner::None if is_new => Log::open(path, LogConfig::from_properties(keys)?)?,
                Owner::None => Log::options().open(path)?,
                Owner::Manager(it, _) if is_new => {
                    it.create_topic(topic, 1, keys, &NewLog::new())?.remove(0)
                }
                Owner::Manager(it, _) => it.log(&TopicPartition::new(topic, 0))?,
                Owner::Store(it) if is_new => {
                    let config = keys.iter().fold(Config::new(), |all, it| all.set(it.0, it.1));
                    it.log_with(topic, config)?.raw().clone()
                }
                Owner::Store(it) => it.log(topic)?.raw().clone(),
            };
            Ok((topic, log))
        };
        let logs = [EVENTS.0, TABLE.0].map(open).into_iter().filter(|it| is_new || it.is_ok());
        Ok(Opened { logs: logs.collect::<Result<_>>()?, owner })
    }
}

impl Opened {
    const fn store(&self) -> Option<&Store> {
        if let Owner::Store(store) = &self.owner { Some(store) } else { None }
    }

    /// Returns the offset of a new record, which must not be that of an earlier one.
    fn append(&self, topic: &str, log: &Log) -> Result<String> {
        let offset = answers::end(log);
        match self.store() {
            Some(store) => drop(store.log(topic)?.append([Record::new("z", "z")])?),
            None => drop(log.append_records(&[SimpleRecord::new().key(b"z").value(b"z")])?),
        }
        offset
    }

    fn maintain(&self, topic: &str, log: &Log, model: &Model) -> Result<()> {
        if topic == EVENTS.0 {
            log.alter_config([("retention.bytes", Some(&*model.limit.0.to_string()))])?;
            return Ok(log.delete_old_segments().map(drop)?);
        }
        // The second pass removes the tombstone.
        for _ in 0..2 {
            log.roll()?;
            self.compact(log)?;
            std::thread::sleep(Duration::from_millis(2));
            drop(self.append(topic, log));
        }
        Ok(())
    }

    fn compact(&self, log: &Log) -> Result<()> {
        let ratio = |it| log.alter_config([("min.cleanable.dirty.ratio", Some(it))]);
        match &self.owner {
            Owner::None => return Ok(clean_log(log).map(drop)?),
            Owner::Manager(_, cleaner) => drop((ratio("0")?, cleaner.tick())),
            Owner::Store(store) => drop((ratio("0")?, store.run_maintenance()?)),
        }
        Ok(ratio("1").map(drop)?)
    }

    fn close(&self) -> Result<()> {
        match &self.owner {
            Owner::None => self.logs.iter().try_for_each(|it| it.1.close().map(drop))?,
            Owner::Manager(manager, _) => drop(manager.stop(None)?),
            Owner::Store(store) => store.clone().close()?,
        }
        Ok(())
    }
}

/// Returns the questions that only a store answers.
fn of_store<'a>(store: &'a Store, topic: &'a str, model: &Model) -> Vec<Question<'a>> {
    let show = |found: Option<StoredRecord>| {
        let row = |it: StoredRecord| {
            Row::new(it.offset.cast_signed(), it.key.as_deref(), it.value.as_deref())
        };
        list(found.map(row).as_slice())
    };
    let mut all = vec![question(format!("{topic} consumer"), move || {
        Ok(format!("{:?}", store.log(EVENTS.0)?.consumer("reader")?.position()))
    })];
    let end = model.committed[topic].last().map_or(0, |it| it.offset.unsigned_abs() + 1);
    for offset in 1..end {
        let get = move || Ok(show(store.log(topic)?.get(offset)?));
        all.push(question(format!("{topic} get {offset}"), get));
    }
    for key in ["a", "b", "c", "d", "e", "g"].into_iter().filter(|_| topic == TABLE.0) {
        let latest = move || Ok(show(store.log(topic)?.latest(key)?));
        all.push(question(format!("{topic} latest {key}"), latest));
    }
    all
}
