//! Compares the directory that a replay left with the one that Kafka left.

use std::collections::BTreeSet;
use std::path::Path;

use alluvium_record_format::{Batch, Decompressor, Entries, Entry, Offset, Position, Timestamp};
use alluvium_recovery::QuarantineName;
use anyhow::{Result, bail, ensure};
use fs_err as fs;
use xtask_rig::tally::Tally;

/// The decompression limit in bytes.
const LIMIT: usize = 64 << 20;

/// The differences that a trace allows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowed {
    /// Batch bytes, and therefore segment boundaries, may differ.
    pub(super) recompressed: bool,
    /// A segment's largest timestamp may differ. See [`FORGOTTEN`].
    pub(super) forgotten: bool,
}

/// The known difference after a restart followed by a truncation. See
/// `docs/reference/kafka-differences.md`.
pub(super) const FORGOTTEN: &str =
    "Kafka loses a segment's largest timestamp when truncation empties its time index";

/// Checks that both hold the same files with the same content.
pub(super) fn compare(
    name: &str,
    ours: &Path,
    theirs: &Path,
    allowed: Allowed,
    tally: &mut Tally,
) -> Result<()> {
    if allowed.recompressed {
        let at = format!("{name} records of all segments");
        tally.check(&at, same_records(ours, theirs));
        return Ok(());
    }
    let (mut our_names, their_names) = (names(ours)?, names(theirs)?);
    // Recovery quarantines valid batches that Kafka deletes.
    our_names.retain(|name| QuarantineName::parse(name).is_none());
    our_names
        .retain(|name| !alluvium_log_manager::read::MissingOffsets::FILE_NAMES.contains(&&**name));
    for file in our_names.union(&their_names) {
        let at = format!("{name} file {file}");
        if allowed.forgotten && is_forgotten(&ours.join(file), &theirs.join(file)) {
            tally.skip(&at, FORGOTTEN);
            continue;
        }
        let result = if !our_names.contains(file) {
            Err(anyhow::anyhow!("missing from our directory"))
        } else if !their_names.contains(file) {
            Err(anyhow::anyhow!("missing from Kafka's directory"))
        } else {
            same_file(&ours.join(file), &theirs.join(file))
        };
        tally.check(&at, result);
    }
    Ok(())
}

/// Replaces the contents of `dir` with a copy of `with`.
pub(super) fn replace(dir: &Path, with: &Path) -> Result<()> {
    for name in names(dir)? {
        fs::remove_file(dir.join(&name))?;
    }
    for name in names(with)? {
        fs::copy(with.join(&name), dir.join(&name))?;
    }
    Ok(())
}

fn names(dir: &Path) -> Result<BTreeSet<String>> {
    Ok(xtask::workspace::entries(dir)?.iter().map(|path| xtask::workspace::name(path)).collect())
}

/// Returns whether our time index has only its final entry and Kafka's is empty.
fn is_forgotten(ours: &Path, theirs: &Path) -> bool {
    const ENTRY: u64 = 12;
    let is_index = ours.extension().is_some_and(|it| it == "timeindex");
    let bytes = |path: &Path| fs::metadata(path).map_or(u64::MAX, |file| file.len());
    is_index && bytes(ours) == ENTRY && bytes(theirs) == 0
}

fn same_file(ours: &Path, theirs: &Path) -> Result<()> {
    let (our_bytes, their_bytes) = (fs::read(ours)?, fs::read(theirs)?);
    let extension = ours.extension().unwrap_or_default();
    if extension == "snapshot" {
        ensure!(our_bytes.len() == their_bytes.len(), "snapshots of different sizes");
        ensure!(
            snapshot_entries(&our_bytes) == snapshot_entries(&their_bytes),
            "snapshots with different entries"
        );
        return Ok(());
    }
    if extension.is_empty() {
        let lines = |bytes: &[u8]| -> BTreeSet<String> {
            String::from_utf8_lossy(bytes).lines().map(str::to_owned).collect()
        };
        ensure!(
            lines(&our_bytes) == lines(&their_bytes),
            "ours is {:?}, Kafka's {:?}",
            String::from_utf8_lossy(&our_bytes),
            String::from_utf8_lossy(&their_bytes)
        );
        return Ok(());
    }
    if our_bytes != their_bytes {
        let differs = our_bytes.iter().zip(&their_bytes).position(|(our, their)| our != their);
        let at = differs.unwrap_or(our_bytes.len().min(their_bytes.len()));
        bail!("differs at byte {at}; {} bytes, Kafka's {}", our_bytes.len(), their_bytes.len());
    }
    Ok(())
}

/// Returns the entries of a producer snapshot as a set, because their order is unspecified.
fn snapshot_entries(bytes: &[u8]) -> BTreeSet<&[u8]> {
    const HEADER: usize = 10;
    const ENTRY: usize = 46;
    bytes.get(HEADER..).unwrap_or_default().chunks(ENTRY).collect()
}

fn same_records(ours: &Path, theirs: &Path) -> Result<()> {
    let (our_records, their_records) = (records(ours)?, records(theirs)?);
    // With different segment boundaries, retention deletes different prefixes. Compare the overlap.
    let from = our_records.first().map(|(offset, _)| *offset);
    let from = from.max(their_records.first().map(|(offset, _)| *offset));
    let kept = |records: Vec<(i64, String)>| {
        records.into_iter().filter(|(offset, _)| Some(*offset) >= from).collect::<Vec<_>>()
    };
    let (our_records, their_records) = (kept(our_records), kept(their_records));
    ensure!(!our_records.is_empty(), "no record is left to compare");
    for (our, their) in our_records.iter().zip(&their_records) {
        ensure!(our == their, "ours {our:?}, Kafka's {their:?}");
    }
    ensure!(
        our_records.len() == their_records.len(),
        "{} records, Kafka's {}",
        our_records.len(),
        their_records.len()
    );
    Ok(())
}

/// Returns each record's offset and contents, including its batch's producer and codec.
fn records(dir: &Path) -> Result<Vec<(i64, String)>> {
    let mut records = Vec::new();
    for path in xtask::workspace::segments(dir)? {
        let bytes = fs::read(path)?;
        for entry in Entries::new(&bytes, Position::new(0)) {
            let Entry::Batch(batch) = entry? else { bail!("unexpected legacy message") };
            batch.verify_crc()?;
            batch_records(&batch, &mut records)?;
        }
    }
    Ok(records)
}

fn batch_records(batch: &Batch<'_>, records: &mut Vec<(i64, String)>) -> Result<()> {
    let header = batch.header();
    let about = format!(
        "{:?} {:?} {:?} {:?} {:?}",
        header.attributes(),
        header.leader_epoch(),
        header.max_timestamp(),
        header.producer_id(),
        header.base_sequence()
    );
    let mut buffer = Vec::new();
    for record in Decompressor::new().inflate(batch, LIMIT, &mut buffer)? {
        let record = record?;
        let headers: Vec<_> = record.headers().collect();
        let (key, value) = (record.key(), record.value());
        let text = format!("{about} {:?} {key:?} {value:?} {headers:?}", record.timestamp());
        records.push((record.offset().get(), text));
    }
    Ok(())
}

/// Returns the offset and timestamp of every record, and the next offset.
pub(super) fn times(bytes: &[u8]) -> Result<(Vec<(Offset, Timestamp)>, Offset)> {
    let (mut times, mut end) = (Vec::new(), Offset::new(0));
    for entry in Entries::new(bytes, Position::new(0)) {
        let Entry::Batch(batch) = entry? else { bail!("unexpected legacy message") };
        end = Offset::new(batch.header().last_offset().get() + 1);
        let mut buffer = Vec::new();
        for record in Decompressor::new().inflate(&batch, LIMIT, &mut buffer)? {
            let record = record?;
            times.push((record.offset(), record.timestamp().unwrap_or(Timestamp::new(-1))));
        }
    }
    Ok((times, end))
}
