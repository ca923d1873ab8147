//! Restores a store's consumer positions and limits with their logs: `docs/format/store-state.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use alluvium_log_manager::node::LogDir;
use alluvium_log_manager::repair::install::{Incoming, Installer, Staging, create_dir_all};
use alluvium_record_format::{Batch, Position};
use alluvium_segment::files::STORE_STATE_TOPIC;
use alluvium_store::StoreState;
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{
    ArchivedLog, ExistingPartition, FindingKind, Findings, RestorePlan, RestoreSource,
    RestoredPartition, ScratchDir, Severity, some_of,
};

use crate::error::CliError;
use crate::store_state;

/// Leaves a store's state log in place if it also serves logs that are not restored. The restored
/// logs then get their entries one by one, which an interrupted restore can repeat.
pub(super) fn select(mut source: RestoreSource) -> Result<RestoreSource, CliError> {
    let (options, ids) = (source.options(), source.partitions());
    let replaces = options.existing == ExistingPartition::Replace && ids.len() > 1;
    let Some(dir) =
        options.dirs.first().filter(|it| replaces && it.is_dir() && StoreState::applies_to(it))
    else {
        return Ok(source);
    };
    let found = LogDir::new(dir).partitions()?;
    let present: BTreeSet<_> = found.iter().filter_map(|it| Some(&*it.name()?.topic)).collect();
    if present.contains(STORE_STATE_TOPIC)
        && !present.is_subset(&ids.iter().map(|it| &*it.topic).collect())
    {
        source.exclude(STORE_STATE_TOPIC);
    }
    Ok(source)
}

/// Fails if the plan would break a store's rules, and returns its risks. Writes nothing.
pub(super) fn check(source: &RestoreSource, plan: &RestorePlan<'_>) -> Result<Findings, CliError> {
    let (options, dir) = (source.options(), &plan.log_dirs()[0]);
    if !StoreState::applies_to(dir) {
        return Ok(Findings::default());
    }
    let ids: Vec<_> = plan.installs().map(|it| it.id.clone()).collect();
    let state_log = plan.installs().find(|it| it.id.topic == STORE_STATE_TOPIC);
    if state_log.is_some_and(|it| {
        (it.is_rewound && options.to_time.is_none())
            || options.from_offset.is_some_and(|it| it.get() > 0)
    }) {
        let reason = "an offset limit would drop positions and limits from the state log; select \
                      another log with --topic";
        return Err(refusal(dir, reason.into()));
    }
    let staying = if state_log.is_some() { None } else { StoreState::of_store(dir)? };
    if options.existing == ExistingPartition::Replace && (state_log.is_some() || staying.is_some())
    {
        check_replacement(plan, dir, staying.as_ref())?;
    }
    if options.to_offset.is_some() && !source.store_states(&ids)?.is_empty() {
        plan.installs().filter(|it| it.is_rewound).try_for_each(|it| check_end(it.log))?;
    }
    let is_cut = options.to_offset.is_some() && plan.installs().any(|it| it.is_rewound);
    check_saved(source, ids, staying.as_ref(), is_cut)
}

/// Compares the saved entries of the logs `ids` with the state log that stays in place.
fn check_saved(
    source: &RestoreSource,
    ids: Vec<PartitionId>,
    staying: Option<&StoreState>,
    is_cut: bool,
) -> Result<Findings, CliError> {
    let (mut findings, has_time) = (Findings::default(), source.options().to_time.is_some());
    if staying.is_none() && !has_time {
        return Ok(findings);
    }
    let (mut ids, mut states) = (lacking_entries(source, ids), Vec::new());
    for (log, logs) in source.store_states(&ids)? {
        ids.retain(|it| !logs.contains(it));
        // The state at an offset is unknown, so any atomic write may be undone.
        let saved = if is_cut { StoreState::default() } else { read_saved(source, log, &logs)? };
        states.push((saved, logs));
    }
    // A whole run without a state log is older than every atomic write.
    ids.retain(|id| source.run_of(id).is_some_and(|it| !it.is_partial));
    states.push((StoreState::default(), ids));
    for (saved, logs) in states {
        let names: Vec<_> = logs.iter().map(|it| &*it.topic).collect();
        let others = staying.map(|it| it.split_by_rollback(&names, &saved)).unwrap_or_default();
        if !others.is_empty() {
            let text = format!(
                "later atomic writes may be undone here but stay in {}, so consumers would skip or \
                 repeat work; restore those logs too, with --replace",
                some_of(others)
            );
            findings.add(FindingKind::PartialRollback, some_of(names), text);
        }
    }
    Ok(findings)
}

fn refusal(path: impl AsRef<Path>, reason: String) -> CliError {
    CliError::Unsupported { path: path.as_ref().into(), reason }
}

/// Fails if replacing the logs could leave half of an atomic write.
fn check_replacement(
    plan: &RestorePlan<'_>,
    dir: &Path,
    staying: Option<&StoreState>,
) -> Result<(), CliError> {
    let existing = plan.installs().map(|it| dir.join(it.log.name())).filter(|it| it.exists());
    let existing: Vec<_> = existing.collect();
    if existing.is_empty() {
        return Ok(());
    }
    if let Some(it) = plan.findings().all().iter().find(|it| it.severity == Severity::Failure) {
        return Err(refusal(
            dir,
            format!("a store is replaced whole, or log by log with --topic: {it}"),
        ));
    }
    let Some(state) = staying else { return Ok(()) };
    existing.iter().try_for_each(|it| store_state::check_replacement(state, it))
}

/// Fails if the log ends inside a transaction, because the store would abort all of it.
fn check_end(log: &ArchivedLog) -> Result<(), CliError> {
    let mut open = BTreeMap::new();
    for bytes in log.extents().iter().flat_map(|it| log.read(it)) {
        let mut rest = &bytes?[..];
        while let Ok(batch) = Batch::parse(rest, Position::new(0))
            && batch.header().base_offset() < log.offsets().end
        {
            let header = batch.header();
            if header.attributes().is_control() {
                open.remove(&header.producer_id());
            } else if header.attributes().is_transactional() {
                open.entry(header.producer_id()).or_insert(header.base_offset());
            }
            rest = &rest[batch.bytes().len()..];
        }
    }
    let Some(first) = open.into_values().min() else { return Ok(()) };
    let reason = format!(
        "--to-offset is inside the transaction that starts at offset {first}, which concurrent \
         atomic writes share; stop before that offset, or at the transaction's marker"
    );
    Err(refusal(log.name(), reason))
}

/// Returns the logs among `ids` whose entries do not come with a state log of their own run.
fn lacking_entries(source: &RestoreSource, mut ids: Vec<PartitionId>) -> Vec<PartitionId> {
    let state = ids.iter().find(|it| it.topic == STORE_STATE_TOPIC);
    let state_run = state.and_then(|it| Some(source.run_of(it)?.id));
    ids.retain(|id| source.run_of(id).is_none_or(|it| Some(it.id) != state_run));
    ids
}

fn read_saved(
    source: &RestoreSource,
    state_log: ArchivedLog,
    logs: &[PartitionId],
) -> Result<StoreState, CliError> {
    let (scratch, logs) =
        (ScratchDir::new()?, logs.iter().map(|it| &*it.topic).collect::<Vec<_>>());
    let path = scratch.restore(state_log)?;
    Ok(match source.options().to_time {
        Some(time) => StoreState::read_at(&path, &logs, time.get())?,
        None => StoreState::read(&path)?,
    })
}

/// Gives the `restored` logs their saved entries in the destination's state log.
pub(super) fn restore(
    source: &RestoreSource,
    restored: &[RestoredPartition],
    installer: &Installer,
    findings: &mut Findings,
) -> Result<(), CliError> {
    if installer.is_kafka() {
        return Ok(());
    }
    let ids = restored.iter().map(|it| it.id.clone()).collect();
    for (log, logs) in source.store_states(&lacking_entries(source, ids))? {
        let (url, mut incoming) = (log.url(), Incoming::new(STORE_STATE_TOPIC, 0));
        incoming.config = Some(log.config(&[])?);
        log.losses().for_each(|it| findings.add(FindingKind::SourceLoss, &url, it));
        let saved = read_saved(source, log, &logs)?;
        if !saved.is_settled() {
            let text = "its store had lost positions or an unfinished atomic write; restore all of \
                        it, and open it, to settle them";
            findings.add(FindingKind::SourceLoss, url, text);
        }
        let path = installer.find(&incoming.name)?;
        let current = path.as_deref().map(StoreState::read).transpose()?.unwrap_or_default();
        let changes: Vec<_> =
            logs.iter().flat_map(|it| current.restore(&it.topic, &saved)).collect();
        if changes.is_empty() {
            continue;
        }
        if path.is_none() {
            let staging = Staging::create(&installer.plan(&incoming)?.path)?;
            create_dir_all(staging.partition())?;
            installer.install(&incoming, staging.partition())?;
        }
        store_state::append(installer, &changes)?;
        let text = "restored the logs' consumer positions and limits";
        findings.add(FindingKind::Adapted, &incoming.name, text);
    }
    Ok(())
}
