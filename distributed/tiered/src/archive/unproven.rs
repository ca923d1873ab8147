//! Keeps the records whose deletion is unproven, so that their generation can be pruned.
//!
//! The cleaner can remove a key and its tombstone between two runs. That looks like a loss, so the
//! key's last record goes to a segment file of its own: `docs/format/backup.md#unproven-deletions`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use alluvium_log_manager::repair::PayloadReader;
use alluvium_record_format::{BatchBuilder, BatchSettings, Entries, Entry, Offset, Position};
use alluvium_segment::ownership::FileAccess;

use super::Result;
use super::generation::Generation;
use super::node_files::chunk_name;
use super::records::read_entries;
use crate::{Bucket, PartitionId};

const SUFFIX: &str = ".unproven.log";

/// The size at which a file ends.
const FILE_BYTES: usize = 8 << 20;

/// Files below this size are merged once there are more than `MAX_SMALL_FILES`.
const SMALL_BYTES: u64 = 1 << 20;
const MAX_SMALL_FILES: usize = 8;

/// The size of each file, by its generation number and key.
pub(super) type Files = BTreeMap<(u32, String), u64>;

/// Returns the generation number of a file. The next generation has found its keys missing.
pub(super) fn parse_key(key: &str) -> Option<u32> {
    key.strip_suffix(SUFFIX)?.rsplit_once('/')?.1.split_once('-')?.0.parse().ok()
}

/// Writes the files of one partition.
pub(super) struct Keeper<'a> {
    bucket: &'a Bucket,
    id: &'a PartitionId,
    /// The source, whose permissions the files get.
    dir: &'a Path,
    dry_run: bool,
    pub(super) files: Files,
    /// The batches of the next file, by last offset.
    batches: BTreeSet<(Offset, Vec<u8>)>,
    bytes: usize,
}

impl<'a> Keeper<'a> {
    pub(super) const fn new(
        (bucket, id): (&'a Bucket, &'a PartitionId),
        dir: &'a Path,
        files: Files,
        dry_run: bool,
    ) -> Self {
        Self { bucket, id, dir, dry_run, files, batches: BTreeSet::new(), bytes: 0 }
    }

    /// Copies the records at the given offsets of each generation to files of generation `number`.
    pub(super) fn save(&mut self, number: u32, records: &[(u32, BTreeSet<Offset>)]) -> Result<()> {
        let (mut payloads, mut seen) = (PayloadReader::default(), BTreeSet::new());
        for (held, offsets) in records {
            for part in Generation::read(self.bucket, self.id, *held)?.parts {
                let first = offsets.range(part.segment.key.start_offset..).next();
                if first.is_none_or(|it| *it > part.segment.end_offset) {
                    continue;
                }
                read_entries(self.bucket, &part.segment, |entry| {
                    let whole = || vec![(entry.last_offset(), entry.bytes().to_vec())];
                    let mut batches = select(entry, offsets, &mut payloads).unwrap_or_else(whole);
                    batches.retain(|it| seen.insert((it.0, crc32fast::hash(&it.1))));
                    batches.into_iter().try_for_each(|it| self.push(number, it))
                })?;
            }
        }
        self.flush(number)
    }

    /// Merges the small files, so that their count follows their size instead of the run count.
    pub(super) fn merge(&mut self) -> Result<()> {
        let small = self.files.iter().filter(|it| *it.1 < SMALL_BYTES);
        let small: Vec<_> = small.map(|it| it.0.clone()).collect();
        let is_due = small.len() > MAX_SMALL_FILES && !self.dry_run;
        let Some(&(number, _)) = small.last().filter(|_| is_due) else { return Ok(()) };
        for file in &small {
            let bytes = self.bucket.get_object(&file.1, SMALL_BYTES)?;
            // A corrupt file stays as it is, because a merge would drop its later records.
            if self.key(file.0, &bytes) == file.1 {
                self.files.remove(file);
                for entry in Entries::new(&bytes, Position::default()).flatten() {
                    self.push(number, (entry.last_offset(), entry.bytes().to_vec()))?;
                }
            }
        }
        self.flush(number)?;
        let mut merged = small.iter().filter(|it| !self.files.contains_key(it));
        Ok(merged.try_for_each(|it| self.bucket.delete_leased(&it.1))?)
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.files.keys().map(|it| self.bucket.url_of(&it.1)).collect()
    }

    fn key(&self, number: u32, bytes: &[u8]) -> String {
        format!("{}/{number:010}-{}{SUFFIX}", self.id.dir(), chunk_name(bytes))
    }

    fn push(&mut self, number: u32, batch: (Offset, Vec<u8>)) -> Result<()> {
        self.bytes += batch.1.len();
        self.batches.insert(batch);
        if self.bytes < FILE_BYTES { Ok(()) } else { self.flush(number) }
    }

    fn flush(&mut self, number: u32) -> Result<()> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(());
        }
        let bytes: Vec<_> =
            std::mem::take(&mut self.batches).into_iter().flat_map(|it| it.1).collect();
        let key = self.key(number, &bytes);
        self.files.insert((number, key.clone()), bytes.len() as u64);
        if !self.dry_run {
            let access = FileAccess::of_partition(self.dir);
            self.bucket.prepare_copies(&self.id.dir(), access)?;
            self.bucket.check_lease()?;
            self.bucket.create_object(&key, bytes)?;
            self.bucket.restrict_copy(&key, access)?;
        }
        Ok(())
    }
}

/// Returns a batch for each record in `offsets`, or `None` if the entry must be kept whole.
fn select(
    entry: &Entry<'_>,
    offsets: &BTreeSet<Offset>,
    payloads: &mut PayloadReader,
) -> Option<Vec<(Offset, Vec<u8>)>> {
    let mut selected = Vec::new();
    if let Entry::Legacy(message) = entry {
        let mut records = payloads.legacy_records(message).ok()?;
        let has_none = records.all(|it| it.is_ok_and(|it| !offsets.contains(&it.offset())));
        return has_none.then_some(selected);
    }
    let Entry::Batch(batch) = entry else { return None };
    let mut records = payloads.records(batch).ok()?;
    while let Some(record) = records.next_record().transpose().ok()? {
        if offsets.contains(&record.offset()) {
            let mut builder = BatchBuilder::new(BatchSettings::new(record.offset()));
            builder.append_record(&record).ok()?;
            selected.push((record.offset(), builder.finish().ok()?.to_vec()));
        }
    }
    Some(selected)
}
