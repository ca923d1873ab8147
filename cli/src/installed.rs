//! Reports what the installer did with a new partition.

use std::collections::BTreeMap;

use alluvium_log_manager::repair::install::{CommitChange, Installer, Plan};
use alluvium_metadata::Group;
use serde_json::{Value, json};

use crate::console::Console;
use crate::error::CliError;

/// Prints the adaptations of a partition, and where its predecessor is.
pub(crate) fn note(plan: &Plan, console: &mut Console) -> Result<(), CliError> {
    plan.notes.iter().try_for_each(|note| console.note(&plan.path, None, note))?;
    let Some(old) = &plan.set_aside else { return Ok(()) };
    let text = format_args!("the old partition is now {}; delete it when done", old.display());
    console.note(&plan.path, None, text)
}

/// Corrects the groups' commits on the node, and reports those that only the cluster can change.
pub(crate) fn align_commits(
    installer: &Installer,
    plans: &[Plan],
    saved: &BTreeMap<String, Group>,
    console: &mut Console,
) -> Result<Vec<CommitChange>, CliError> {
    let changes = installer.align_commits(plans, saved)?;
    changes.iter().try_for_each(|it| console.note(it.partition.to_string().as_ref(), None, it))?;
    Ok(changes)
}

/// Returns a change as JSON.
pub(crate) fn commit_object(change: &CommitChange) -> Value {
    json!({
        "group": change.group, "topic": change.partition.topic(),
        "partition": change.partition.partition(), "from": change.from.get(),
        "to": change.to.get(), "applied": change.is_applied,
    })
}
