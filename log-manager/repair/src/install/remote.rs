//! Refuses a replacement that would lose remote records, or expose aborted ones.

use alluvium_record_format::Offset;
use alluvium_recovery::CheckpointKind;

use super::side_files::old_config;
use super::{Incoming, InstallError, Plan};
use crate::Partition;
use crate::salvage::aborted_transactions;

/// Fails if the old partition's catalog lists records that the new partition lacks.
pub(super) fn check_catalog(incoming: &Incoming, plan: &mut Plan) -> Result<(), InstallError> {
    let Some(path) = plan.existing.as_ref().filter(|_| plan.has_records && !incoming.keeps_catalog)
    else {
        return Ok(());
    };
    let has_catalog = path.join(alluvium_segment::files::REMOTE_CATALOG).exists();
    if !has_catalog && !old_config(plan).is_some_and(|it| it.remote_storage()) {
        return Ok(());
    }
    let old = Partition::survey(path)?;
    let start = old.checkpoint(CheckpointKind::LogStart)?.unwrap_or_default();
    let end = old.logs().next().map_or(Offset::MAX, |it| it.0.base).min(incoming.start);
    if start < end {
        return Err(plan.conflict(format!(
            "offsets {start}..{end} are only in its tiering bucket, and the replacement would lose \
             them; use `salvage --replace`, or `restore --replace --tiered BUCKET`; if the bucket \
             is lost, move the partition away first"
        )));
    }
    plan.notes
        .push("the objects that the old partition uploaded stay in its tiering bucket".into());
    Ok(())
}

/// Fails if `new` does not hide the remote records of a transaction that `old` has aborted.
pub(crate) fn check_aborts(
    old: &Partition,
    new: &Partition,
    plan: &Plan,
) -> Result<(), InstallError> {
    let (Some(_), Some((first, _))) = (plan.remote_start, new.logs().next()) else { return Ok(()) };
    let (local, known) = (first.base..new.end_offset()?, aborted_transactions(new)?);
    let exposed = aborted_transactions(old)?.into_values().find(|txn| {
        txn.first_offset < local.start
            && local.contains(&txn.last_offset)
            && known.get(&txn.last_offset).is_none_or(|it| it.first_offset > txn.first_offset)
    });
    exposed.map_or(Ok(()), |txn| {
        Err(plan.conflict(format!(
            "the aborted transaction at offsets {} to {} starts in remote storage, and would be \
             read as committed; use `restore --replace --tiered BUCKET`",
            txn.first_offset, txn.last_offset
        )))
    })
}
