//! The steps that trim, truncate, acknowledge and write atomically.

use alluvium_store::{Config, Record, Result, Store, WhenFull};

use super::{LEDGER, World, small};

/// Is trimmed and truncated.
pub(super) const RAFT: &str = "raft";
/// Is a queue.
pub(super) const JOBS: &str = "jobs";
/// Deletes its oldest segment at its size cap.
pub(super) const RING: &str = "ring";

const WORKER: &str = "worker";
const VISITOR: &str = "visitor";

/// The state that the records do not show.
#[derive(Default)]
pub(super) struct Offsets {
    raft_start: u64,
    raft_position: u64,
    jobs_position: u64,
    has_visitor: bool,
    /// The edit that has failed, and must be repeated.
    failed: Option<Edit>,
}

#[derive(Clone, Copy, Debug)]
enum Edit {
    Trim(u64),
    Truncate(u64),
    Restart(u64),
}

pub(super) fn create_logs(store: &Store) {
    // A size cap also keeps a log out of tiered storage, which excludes truncation.
    for (name, config) in [(RAFT, Config::new()), (JOBS, Config::queue())] {
        let config = small(config).max_bytes(1 << 30, WhenFull::Fail);
        store.log_with(name, config).unwrap().consumer(WORKER).unwrap();
    }
    store.log_with(RING, Config::new().max_bytes(8 << 20, WhenFull::DropOldest)).unwrap();
}

impl World {
    pub(super) fn trim(&mut self) -> Result<()> {
        let first = self.append_pairs()?;
        let offset = first + if self.random.bool() { 3 } else { 6 };
        self.edit(Edit::Trim(offset))
    }

    /// Truncates `kept` offsets after the start of a batch of two records.
    pub(super) fn truncate(&mut self, kept: u64) -> Result<()> {
        let first = self.append_pairs()?;
        self.seek(first + 5)?;
        self.edit(Edit::Truncate(first + kept))
    }

    pub(super) fn restart(&mut self) -> Result<()> {
        let first = self.append_pairs()?;
        let offset = if self.random.bool() { first + 10 } else { first.saturating_sub(3) };
        self.edit(Edit::Restart(offset))
    }

    pub(super) fn consume(&mut self) -> Result<()> {
        self.append(JOBS, 4)?;
        let jobs = self.store().log(JOBS)?;
        let offset = jobs.end_offset() - 2;
        jobs.consumer(WORKER)?.ack(offset)?;
        self.offsets.jobs_position = offset + 1;
        self.store().run_maintenance()
    }

    pub(super) fn add_and_delete_consumer(&mut self) -> Result<()> {
        let raft = self.store().log(RAFT)?;
        raft.consumer(VISITOR)?;
        self.offsets.has_visitor = true;
        raft.delete_consumer(VISITOR)?;
        self.offsets.has_visitor = false;
        Ok(())
    }

    pub(super) fn write_atomically(&mut self) -> Result<()> {
        self.append(JOBS, 1)?;
        let entries = [RAFT, LEDGER].map(|name| (name, self.entry()));
        let (store, jobs) = (self.store(), self.store().log(JOBS)?);
        let mut write = store.atomic().ack(&jobs.consumer(WORKER)?, jobs.end_offset() - 1);
        for (name, (key, value)) in &entries {
            write = write.append(&store.log(name)?, [Record::new(&**key, &**value)]);
        }
        let offsets = write.commit()?;
        for ((name, entry), offset) in entries.into_iter().zip(offsets) {
            self.acknowledge(name, offset, entry);
        }
        self.offsets.jobs_position = jobs.end_offset();
        Ok(())
    }

    pub(super) fn append_at_cap(&mut self) -> Result<()> {
        let (key, value) = (self.entry().1, "-".repeat(400_000));
        let offset = self.store().log(RING)?.append([Record::new(&*key, &*value)])?;
        self.acknowledge(RING, offset, (key, value));
        Ok(())
    }

    /// Checks that a failed edit has deleted only what it may, and repeats it.
    pub(super) fn repeat_failed_edit(&mut self) {
        let Some(edit) = self.offsets.failed else { return };
        let raft = self.store().log(RAFT).unwrap();
        let found: Vec<_> = raft.records(..).map(|record| record.unwrap().offset).collect();
        let before = || self.logs[RAFT].keys().copied();
        let after = before().filter(|offset| edit.keeps(*offset));
        let is_valid = found.iter().copied().eq(before()) || found.iter().copied().eq(after);
        assert!(is_valid, "{edit:?} left {found:?} of {:?}", before().collect::<Vec<_>>());
        self.edit(edit).unwrap();
    }

    pub(super) fn compare_offsets(&self) {
        let [raft, jobs] = [RAFT, JOBS].map(|name| self.store().log(name).unwrap());
        let Offsets { raft_start, raft_position, jobs_position, has_visitor, .. } = self.offsets;
        assert_eq!(raft.start_offset(), raft_start);
        assert_eq!(raft.consumers().last(), Some(&(WORKER.into(), raft_position)));
        assert_eq!(raft.consumers().len(), 1 + usize::from(has_visitor));
        assert_eq!(jobs.consumers(), [(WORKER.into(), jobs_position)]);
        assert!(jobs.start_offset() <= jobs_position, "{jobs:?} is past {jobs_position}");
    }

    /// Appends three batches of two records, and returns the first offset.
    fn append_pairs(&mut self) -> Result<u64> {
        let raft = self.store().log(RAFT)?;
        let first = raft.end_offset();
        for offset in [first, first + 2, first + 4] {
            // Both records fit into one segment.
            let entries = [self.entry(), ("key".into(), offset.to_string())];
            raft.append_at(offset, entries.iter().map(|it| Record::new(&*it.0, &*it.1)))?;
            for (offset, entry) in (offset..).zip(entries) {
                self.acknowledge(RAFT, offset, entry);
            }
        }
        Ok(first)
    }

    fn seek(&mut self, offset: u64) -> Result<()> {
        self.store().log(RAFT)?.consumer(WORKER)?.seek(offset)?;
        self.offsets.raft_position = offset;
        Ok(())
    }

    fn edit(&mut self, edit: Edit) -> Result<()> {
        let (raft, offsets) = (self.store().log(RAFT)?, &mut self.offsets);
        offsets.failed = Some(edit);
        match edit {
            Edit::Trim(offset) => raft.trim(offset)?,
            Edit::Truncate(offset) => raft.truncate(offset)?,
            Edit::Restart(offset) => raft.restart_at(offset)?,
        }
        offsets.failed = None;
        if let Edit::Trim(offset) | Edit::Restart(offset) = edit {
            offsets.raft_start = offset;
        }
        if let Edit::Truncate(offset) | Edit::Restart(offset) = edit {
            assert_eq!(raft.end_offset(), offset);
            offsets.raft_position = offsets.raft_position.min(offset);
        }
        self.logs.get_mut(RAFT).unwrap().retain(|offset, _| edit.keeps(*offset));
        Ok(())
    }
}

impl Edit {
    const fn keeps(self, offset: u64) -> bool {
        match self {
            Self::Trim(start) => offset >= start,
            Self::Truncate(end) => offset < end,
            Self::Restart(_) => false,
        }
    }
}
