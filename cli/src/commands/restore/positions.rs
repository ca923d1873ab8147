//! Restores a store's consumer positions and limits with their logs: `docs/format/store-state.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::Path;

use alluvium_log_manager::inspect::Inventory;
use alluvium_log_manager::repair::install::{Incoming, Installer, Staging, create_dir_all};
use alluvium_log_manager::{LogConfig, ReadOptions, RecordReader, RecordRef};
use alluvium_segment::files::STORE_STATE_TOPIC;
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::ArchivedLog;

use super::source::Source;
use crate::console::Console;
use crate::disks::reporting;
use crate::error::CliError;
use crate::spool;

/// The last value of each key, or `None` for a tombstone.
type Table = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Replaces the entries of the `restored` logs in the destination's state log.
pub(super) fn restore(
    source: &Source<'_>,
    restored: &[PartitionId],
    installer: &Installer,
    console: &mut Console,
) -> Result<(), CliError> {
    let location = &source.locations[0];
    let state = restored.iter().find(|it| it.topic == STORE_STATE_TOPIC);
    let state_run = state.and_then(|it| Some(location.run_of(it)?.0.id));
    // A restored state log has the right entries for the logs of its own run.
    let lacks = |id: &&PartitionId| {
        id.topic != STORE_STATE_TOPIC
            && location.run_of(id).is_none_or(|it| Some(it.0.id) != state_run)
    };
    let mut left: BTreeSet<_> = restored.iter().filter(lacks).collect();
    if installer.is_kafka() || location.node_id().is_some() {
        return Ok(());
    }
    while !left.is_empty()
        && let Some(run) = location.last_run_with(STORE_STATE_TOPIC, &left)?
    {
        let logs = run.partitions.iter().filter(|it| left.remove(&it.id));
        let logs: BTreeSet<_> = logs.map(|it| it.id.topic.as_bytes()).collect();
        let state = run.partitions.iter().find(|it| it.id.topic == STORE_STATE_TOPIC);
        let Some(state) = state.filter(|_| !logs.is_empty()) else { break };
        let log = ArchivedLog::open(&location.bucket, &state.id, Some(state.generation))?;
        log.losses().try_for_each(|it| console.damage(log.url().as_ref(), None, it))?;
        let (temp, config) = (spool::temp_dir()?, log.config(&[])?);
        let saved = read(&spool::restore_into(temp.path(), log)?)?;
        if saved.keys().any(|it| it.starts_with(b"/")) {
            let text = "its store had lost positions or an unfinished atomic write; restore all of \
                        it, and open it, to settle them";
            console.damage(&location.shown(), None, text)?;
        }
        merge(saved, &logs, config, installer, console)?;
    }
    Ok(())
}

fn merge(
    mut saved: Table,
    logs: &BTreeSet<&[u8]>,
    config: LogConfig,
    installer: &Installer,
    console: &mut Console,
) -> Result<(), CliError> {
    let is_own = |key: &[u8]| {
        key.iter().position(|it| *it == b'/').is_some_and(|at| logs.contains(&key[..at]))
    };
    saved.retain(|key, _| is_own(key));
    let mut incoming = Incoming::new(STORE_STATE_TOPIC, 0);
    if let Some(path) = installer.find(&incoming.name)? {
        for key in read(&path)?.into_keys().filter(|it| is_own(it)) {
            saved.entry(key).or_insert(None);
        }
    } else if !saved.is_empty() {
        incoming.config = Some(config);
        let staging = Staging::create(&installer.plan(&incoming)?.path)?;
        create_dir_all(staging.partition())?;
        installer.install(&incoming, staging.partition())?;
    }
    let inventory =
        reporting(console, |errors| Inventory::read(installer.node().log_dirs(), errors))?;
    if let Some(replica) =
        inventory.partitions(STORE_STATE_TOPIC).get(&0).filter(|_| !saved.is_empty())
    {
        installer.append(replica, &Vec::from_iter(saved))?;
        console.note(&replica.path, None, "restored the logs' consumer positions and limits")?;
    }
    Ok(())
}

fn read(dir: &Path) -> Result<Table, CliError> {
    let mut table = Table::new();
    let mut apply = |it: RecordRef<'_>| {
        table.insert(it.key.unwrap_or_default().into(), it.value.map(Into::into));
        ControlFlow::<()>::Continue(())
    };
    RecordReader::open(dir, ReadOptions::new())?.visit(&mut apply).map(drop)?;
    table.retain(|_, value| value.is_some());
    Ok(table)
}
