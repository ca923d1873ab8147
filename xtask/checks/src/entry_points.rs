//! The obvious program of each entry point: it names no option, and counts a returned append or an
//! `acks=all` response as stored. The `crash` and `power-cut` checkers run it.

mod client;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use alluvium_log_manager::{
    BrokerConfig, Copies, Isolation, Log, LogManager, NewLog, ReadOptions, SimpleRecord,
    TopicPartition,
};
use alluvium_store::{Record, Store};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use xtask_rig::cluster::{CONTROLLER, Cluster, Programs};

use self::client::Client;

const TOPIC: &str = "orders";

/// The value of each record, by offset.
pub(crate) type Records = BTreeMap<u64, Vec<u8>>;

/// A way to store records. A child process receives it as JSON.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum EntryPoint {
    Log,
    Manager,
    Store,
    Standalone { broker: PathBuf },
    Member { broker: PathBuf, controller: String },
}

/// An entry point that has opened its directory. Dropping it shuts nothing down cleanly.
pub(crate) enum Opened {
    Log { log: Log, _manager: Option<LogManager> },
    Store(alluvium_store::Log),
    Broker(Client),
}

impl EntryPoint {
    /// Runs `check` with each entry point. The member has a new controller, so `check` must give it
    /// one directory.
    pub(crate) fn for_each(mut check: impl FnMut(&Self) -> Result<()>) -> Result<()> {
        let programs = Programs::ready(None)?;
        let properties = "broker.session.timeout.ms=1500\nbroker.heartbeat.interval.ms=250";
        let mut cluster = Cluster::new(&programs, "entry-points", 1, &[], properties)?;
        cluster.spawn(CONTROLLER)?;
        let controller = cluster.node(CONTROLLER).port.to_string();
        let broker = programs.broker;
        let standalone = Self::Standalone { broker: broker.clone() };
        for entry in [Self::Log, Self::Manager, Self::Store, standalone] {
            check(&entry).context(entry.name())?;
        }
        cluster.node(CONTROLLER).wait_ready()?;
        let member = Self::Member { broker, controller };
        check(&member).context(member.name())
    }

    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Manager => "manager",
            Self::Store => "store",
            Self::Standalone { .. } => "standalone",
            Self::Member { .. } => "member",
        }
    }

    /// Opens or creates the log below `root`.
    pub(crate) fn open(&self, root: &Path) -> Result<Opened> {
        let dir = root.join(self.name());
        Ok(match self {
            Self::Log => {
                Opened::Log { log: Log::options().open(dir.join("orders-0"))?, _manager: None }
            }
            Self::Manager => {
                let manager = LogManager::start(config(dir)?)?;
                let log = manager.get_or_create(&TopicPartition::new(TOPIC, 0), &NewLog::new())?;
                Opened::Log { log, _manager: Some(manager) }
            }
            Self::Store => Opened::Store(Store::open(dir)?.log(TOPIC)?),
            Self::Standalone { broker } => Opened::Broker(Client::start(broker, &dir, None)?),
            Self::Member { broker, controller } => {
                Opened::Broker(Client::start(broker, &dir, Some(controller))?)
            }
        })
    }

    /// Returns the records of a disk state that is older than the controller's. A member could not
    /// register with it, so only the member's recovery runs.
    pub(crate) fn records_of_old_state(&self, root: &Path) -> Result<Records> {
        if !matches!(self, Self::Member { .. }) {
            return self.open(root)?.records();
        }
        let options = LogManager::options(config(root.join(self.name()))?);
        let (manager, _) = options.copies(Copies::Replicated).start()?;
        let log = manager.log(&TopicPartition::new(TOPIC, 0))?;
        read(&log, ReadOptions::new().isolation(Isolation::LogEnd))
    }
}

impl Opened {
    /// Returns the offset of the acknowledged record.
    pub(crate) fn append(&mut self, value: &[u8]) -> Result<u64> {
        match self {
            Self::Log { log, .. } => {
                let appended = log.append_records(&[SimpleRecord::new().value(value)])?;
                Ok(appended.first_offset.context("no offset")?.get().try_into()?)
            }
            Self::Store(log) => Ok(log.append([Record::new("key", value)])?),
            Self::Broker(client) => client.produce(value),
        }
    }

    /// Returns what a consumer sees.
    pub(crate) fn records(&mut self) -> Result<Records> {
        match self {
            Self::Log { log, .. } => read(log, ReadOptions::new()),
            Self::Store(log) => {
                let records = log.records(..).collect::<Result<Vec<_>, _>>()?.into_iter();
                Ok(records.map(|it| (it.offset, it.value.unwrap_or_default())).collect())
            }
            Self::Broker(client) => client.fetch_all(),
        }
    }
}

/// Returns the value that the writer gives its `number`th record in `round`. It spans sectors.
pub(crate) fn value(round: u64, number: usize) -> Vec<u8> {
    format!("{round}/{number};").repeat(1 + number % 7 * 40).into_bytes()
}

/// Fails unless every acknowledged record has survived at its offset.
pub(crate) fn check(acknowledged: &Records, found: &Records) -> Result<()> {
    let lost = acknowledged.iter().filter(|(offset, value)| found.get(offset) != Some(value));
    let lost: Vec<_> = lost.map(|it| it.0).collect();
    ensure!(lost.is_empty(), "the acknowledged offsets {lost:?} are lost or reused");
    Ok(())
}

fn config(dir: PathBuf) -> Result<BrokerConfig> {
    Ok(BrokerConfig::builder().log_dirs(vec![dir]).build()?)
}

fn read(log: &Log, options: ReadOptions) -> Result<Records> {
    let records = log.reader(options).into_iter().collect::<Result<Vec<_>, _>>()?.into_iter();
    Ok(records.map(|it| (it.offset.get().unsigned_abs(), it.value.unwrap_or_default())).collect())
}
