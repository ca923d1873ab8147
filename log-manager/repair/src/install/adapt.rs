//! Changes a staged partition so that the destination's cluster can serve it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use alluvium_log::Durability;
use alluvium_log::Log;
use alluvium_log::hosting::LogState;
use alluvium_log::tasks::Inline;
use alluvium_record_format::{
    BatchBuilder, BatchHeader, BatchMut, BatchSettings, ControlRecord, EndTxnMarker, LeaderEpoch,
    Offset, Position, ProducerId, TxnOutcome,
};
use alluvium_recovery::Copies;
use alluvium_recovery::{EpochEntry, FileError, LeaderEpochCache, ProducerEntry, read_epochs};
use alluvium_segment::platform::sync::sync_all;
use alluvium_segment::{DirLock, Io, files};

use super::{Incoming, InstallError, Plan, parent};
use crate::{LogFile, Partition, RepairError, Scanner};

/// Added to the producer IDs of another topic's batches. A cluster assigns IDs from 0 upwards, and
/// would take a new producer's first batches for duplicates. Unlike deleting the producer
/// snapshots, this also holds on followers and after log recovery.
const PRODUCER_ID_SHIFT: i64 = 1 << 48;

pub(super) fn run(incoming: &Incoming, plan: &mut Plan, staged: &Path) -> Result<(), InstallError> {
    let partition = Partition::read(staged)?;
    let mut is_edited = false;
    if plan.has_new_id || plan.max_epoch.is_some() {
        let mut has_producers = false;
        for (_, log) in partition.logs() {
            let (edited, shifted) = edit_batches(&log.path, plan)?;
            (is_edited, has_producers) = (is_edited || edited, has_producers || shifted);
        }
        let note = "producer IDs are raised by 2^48, so that new producers cannot repeat them";
        plan.notes.extend(has_producers.then(|| note.to_owned()));
    }
    let ends_transactions = plan.has_new_id || (plan.is_only_copy && incoming.is_outdated);
    if is_edited || plan.max_epoch.is_some() {
        remove_derived_files(&partition, plan)?;
    } else if !ends_transactions || partition.log_end(incoming.start)?.open.is_empty() {
        return Ok(prepend_epochs(&plan.earlier_epochs, staged)?);
    }
    let options = Log::options().config(incoming.config.clone().unwrap_or_default());
    let copies = Copies::of_partition(staged)?.unwrap_or(Copies::Undeclared);
    let options = options.assuming(copies).durability(Durability::PageCache);
    let stored = LogState::resolve(&Io::new(), staged, |_| None, false)?;
    let options =
        options.background(Arc::new(Inline::default())).state(LogState { clean: false, ..stored });
    let log = options.lock(DirLock::acquire(parent(staged))?).open(staged)?;
    if ends_transactions {
        abort_open_transactions(&log, plan)?;
    }
    log.flush(true)?;
    log.close()?;
    Ok(prepend_epochs(&plan.earlier_epochs, staged)?)
}

/// Edits the batch headers of a segment in place. Returns whether any changed, and whether any
/// producer ID did.
fn edit_batches(path: &Path, plan: &Plan) -> Result<(bool, bool), RepairError> {
    let out = File::options().write(true).open(path).map_err(RepairError::io("open", path))?;
    let (mut scanner, mut changed) = (Scanner::new(&LogFile::open(path)?, 0), (false, false));
    while let Some(head) = scanner.next_head()? {
        let Some(header) = head.header else { continue };
        let epoch = plan.max_epoch.filter(|max| header.leader_epoch() > Some(*max));
        let producer = header.producer_id().filter(|_| plan.has_new_id);
        let producer = producer.and_then(|id| id.get().checked_add(PRODUCER_ID_SHIFT));
        if epoch.is_none() && producer.is_none() {
            continue;
        }
        // A new checksum must not hide corruption.
        let valid = scanner.entry(&head)?.ok().filter(|entry| entry.verify_crc().is_ok());
        let mut bytes = valid.map(|entry| entry.bytes().to_vec()).unwrap_or_default();
        let Ok(mut batch) = BatchMut::parse(&mut bytes, Position::new(0)) else {
            let error =
                std::io::Error::other(format!("the batch at {} is corrupt", head.base_offset));
            return Err(RepairError::io("edit", path)(error));
        };
        batch.set_leader_epoch(epoch.or(header.leader_epoch()));
        if let Some(id) = producer {
            batch.set_producer_id(ProducerId::new(id));
        }
        out.write_all_at(&bytes[..BatchHeader::LEN], head.position.get().into())
            .map_err(RepairError::io("write", path))?;
        changed = (true, changed.1 || producer.is_some());
    }
    sync_all(&out).map_err(RepairError::io("sync", path))?;
    Ok(changed)
}

/// Deletes the files that name the old IDs or epochs. Recovery rebuilds them.
fn remove_derived_files(partition: &Partition, plan: &Plan) -> Result<(), RepairError> {
    let indexes = partition.segments.iter().filter_map(|it| it.txn_index.as_ref());
    let derived = indexes.chain(partition.snapshots.iter().map(|it| &it.1)).map(|it| &it.path);
    let epochs = partition.others.iter().filter(|it| it.name == files::LEADER_EPOCHS);
    let epochs = epochs.filter(|_| plan.max_epoch.is_some()).map(|it| &it.path);
    derived
        .chain(epochs)
        .try_for_each(|it| fs::remove_file(it).map_err(RepairError::io("remove", it)))
}

/// Appends an abort marker for each open transaction, because no coordinator will end it.
///
/// The markers depend only on the log, so all replicas that are installed from it stay identical.
fn abort_open_transactions(log: &Log, plan: &mut Plan) -> Result<(), InstallError> {
    let mut producers = log.active_producers()?;
    producers.sort_by_key(|it| it.current_txn_first_offset);
    let epoch = log.latest_epoch().unwrap_or(LeaderEpoch::new(0));
    for producer in producers {
        let Some(first) = producer.current_txn_first_offset else { continue };
        let id = producer.producer_id;
        append_abort(log, &producer, log.log_end_offset(), epoch)?;
        log.advance_high_watermark()?;
        plan.notes
            .push(format!("aborted the transaction that producer {id} had open at offset {first}"));
    }
    Ok(())
}

/// Appends an abort marker for the producer at `offset`.
pub(crate) fn append_abort(
    log: &Log,
    producer: &ProducerEntry,
    offset: Offset,
    epoch: LeaderEpoch,
) -> Result<(), InstallError> {
    let settings = BatchSettings::end_txn(offset, producer.producer_id, producer.producer_epoch);
    let mut batch = BatchBuilder::new(settings.leader_epoch(epoch));
    let marker = EndTxnMarker::new(TxnOutcome::Abort, producer.coordinator_epoch.unwrap_or(0));
    batch.append_control(Some(producer.last_timestamp), &ControlRecord::EndTxn(marker))?;
    Ok(log.append_as_follower(batch.finish()?, epoch).map(drop).map_err(Box::new)?)
}

/// Puts `earlier` before the epochs of the log in `dir`. Kafka looks up remote segments by epoch,
/// and deletes those whose epochs the leader no longer lists.
pub(crate) fn prepend_epochs(earlier: &[EpochEntry], dir: &Path) -> Result<(), FileError> {
    if earlier.is_empty() {
        return Ok(());
    }
    let (io, mut epochs) = (Io::new(), LeaderEpochCache::default());
    let own = read_epochs(&io, dir)?;
    for entry in earlier.iter().chain(&own) {
        if epochs.latest().is_none_or(|latest| entry.epoch > latest.epoch) {
            epochs.assign(entry.epoch, entry.start_offset);
        }
    }
    epochs.flush(&io, dir)
}
