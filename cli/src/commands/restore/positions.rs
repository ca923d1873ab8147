//! Restores a store's consumer positions and limits with their logs: `docs/format/store-state.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::Path;

use alluvium_log_manager::inspect::Inventory;
use alluvium_log_manager::repair::install::{Incoming, Installer, Staging, create_dir_all};
use alluvium_log_manager::{LogConfig, ReadOptions, RecordReader, RecordRef};
use alluvium_segment::files::STORE_STATE_TOPIC;
use alluvium_tiered::archive::{
    FindingKind, Findings, RestoreSource, RestoredPartition, ScratchDir,
};

use crate::error::CliError;

/// The last value of each key, or `None` for a tombstone.
type Table = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Replaces the entries of the `restored` logs in the destination's state log.
pub(super) fn restore(
    source: &RestoreSource,
    restored: &[RestoredPartition],
    installer: &Installer,
    findings: &mut Findings,
) -> Result<(), CliError> {
    if installer.is_kafka() {
        return Ok(());
    }
    let ids = restored.iter().map(|it| &it.id);
    let state = ids.clone().find(|it| it.topic == STORE_STATE_TOPIC);
    let state_run = state.and_then(|it| Some(source.run_of(it)?.id));
    // A restored state log has the right entries for the logs of its own run.
    let lacking = ids.filter(|id| source.run_of(id).is_none_or(|it| Some(it.id) != state_run));
    for (log, logs) in source.store_states(&lacking.cloned().collect::<Vec<_>>())? {
        let (url, config) = (log.url(), log.config(&[])?);
        log.losses().for_each(|it| findings.add(FindingKind::SourceLoss, &url, it));
        let saved = read(&ScratchDir::new()?.restore(log)?)?;
        if saved.keys().any(|it| it.starts_with(b"/")) {
            let text = "its store had lost positions or an unfinished atomic write; restore all of \
                        it, and open it, to settle them";
            findings.add(FindingKind::SourceLoss, url, text);
        }
        let logs = logs.iter().map(|it| it.topic.as_bytes()).collect();
        merge(saved, &logs, config, installer, findings)?;
    }
    Ok(())
}

fn merge(
    mut saved: Table,
    logs: &BTreeSet<&[u8]>,
    config: LogConfig,
    installer: &Installer,
    findings: &mut Findings,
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
    let inventory = Inventory::read(installer.node().log_dirs(), &mut Vec::new());
    if let Some(replica) =
        inventory.partitions(STORE_STATE_TOPIC).get(&0).filter(|_| !saved.is_empty())
    {
        installer.append(replica, &Vec::from_iter(saved))?;
        findings.add(
            FindingKind::Adapted,
            replica.path.display(),
            "restored the logs' consumer positions and limits",
        );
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
