//! The reference model of one log, and its comparison with a recovered log.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;

use anyhow::{Result, bail, ensure};

use super::counts::Counts;
use super::event::{Outcome, Promises, Recovered, Write};
use super::records::{LogKind, Stamp};

/// What a log must contain.
#[derive(Debug)]
pub(super) struct Model {
    pub(super) kind: LogKind,
    /// The config that the log was created with.
    config: Option<String>,
    /// The committed records that the last check found, or that retention was still deleting.
    records: BTreeMap<u64, Stamp>,
    /// The writes since the last check, by their first stamp.
    writes: BTreeMap<Stamp, Write>,
    promises: Promises,
}

impl Model {
    pub(super) fn new(kind: LogKind) -> Self {
        let (config, records, writes, promises) = Default::default();
        Self { kind, config, records, writes, promises }
    }

    /// Adds a write, or replaces its earlier state.
    pub(super) fn record(&mut self, write: Write) {
        self.writes.insert(write.batches[0].1[0], write);
    }

    pub(super) fn promise(&mut self, promises: Promises) {
        self.promises.durable_end = self.promises.durable_end.max(promises.durable_end);
        self.promises.deleted_end = self.promises.deleted_end.max(promises.deleted_end);
    }

    /// Compares a recovered log with the model, and adopts it as the new state.
    pub(super) fn check(&mut self, found: &Recovered, counts: &mut Counts) -> Result<()> {
        let config = self.config.get_or_insert_with(|| found.config.clone());
        ensure!(*config == found.config, "the config changed from {config} to {}", found.config);
        self.check_offsets(found)?;
        let offsets = found.records.iter().map(|(offset, stamp)| (*stamp, *offset)).collect();
        // A log survives as a prefix, so a surviving record implies all earlier writes.
        let read_end = found.records.last_key_value().map_or(0, |(offset, _)| offset + 1);
        for write in mem::take(&mut self.writes).values() {
            self.resolve(write, &offsets, self.promises.durable_end.max(read_end), counts)?;
        }
        self.compare(found, counts)?;
        let deleting = found.deleted_end..found.start;
        self.records.retain(|at, _| found.records.contains_key(at) || deleting.contains(at));
        // Opening a store syncs each log.
        self.promise(Promises { durable_end: found.end, deleted_end: found.deleted_end });
        Ok(())
    }

    fn check_offsets(&self, found: &Recovered) -> Result<()> {
        let Promises { durable_end, deleted_end } = self.promises;
        let (start, end) = (found.start_at_open, found.end);
        ensure!(
            end >= durable_end,
            "the log ends at {end} and would reuse offsets, but was durable up to {durable_end}"
        );
        ensure!(
            start >= deleted_end,
            "deleted records returned: the log start offset fell from {deleted_end} to {start}"
        );
        let may_delete = self.kind == LogKind::Retained;
        ensure!(may_delete || found.start == 0, "the log start offset rose to {}", found.start);
        Ok(())
    }

    /// Decides whether a write survived, and if so adds all of its records to the model.
    fn resolve(
        &mut self,
        write: &Write,
        offsets: &BTreeMap<Stamp, u64>,
        surviving_end: u64,
        counts: &mut Counts,
    ) -> Result<()> {
        let stamps = || write.batches.iter().flat_map(|(_, stamps)| stamps);
        let visible = stamps().find_map(|stamp| offsets.get(stamp));
        let survives = match (write.outcome, visible) {
            (Outcome::Aborted | Outcome::Open, Some(offset)) => {
                bail!("offset {offset} is visible, but its transaction was {:?}", write.outcome)
            }
            (Outcome::Aborted | Outcome::Open, None) => {
                counts.aborted += u64::from(write.outcome == Outcome::Aborted);
                counts.open += u64::from(write.outcome == Outcome::Open);
                false
            }
            (Outcome::Unknown, _) => visible.is_some(),
            (Outcome::Acknowledged { end }, _) => {
                let survives = visible.is_some() || end <= surviving_end;
                counts.acknowledged += stamps().count();
                counts.committed += u64::from(write.is_transaction);
                counts.lost += if survives { 0 } else { stamps().count() };
                survives
            }
        };
        for (first, stamps) in write.batches.iter().filter(|_| survives) {
            let inferred = (0..).zip(stamps).find_map(|(n, it)| offsets.get(it)?.checked_sub(n));
            let Some(first) = first.or(inferred) else { bail!("{write:?} has no valid offset") };
            for (offset, stamp) in (first..).zip(stamps) {
                let previous = self.records.insert(offset, *stamp);
                ensure!(previous.is_none(), "offset {offset} was assigned twice");
            }
        }
        Ok(())
    }

    /// Checks that the log has only the model's records, and lacks only those it may delete.
    fn compare(&self, found: &Recovered, counts: &mut Counts) -> Result<()> {
        for (offset, stamp) in &found.records {
            let expected = self.records.get(offset);
            ensure!(expected == Some(stamp), "offset {offset} has {stamp:?}, not {expected:?}");
        }
        let latest: HashMap<u64, u64> =
            self.records.iter().map(|(offset, stamp)| (stamp.key(), *offset)).collect();
        let mut missing = BTreeSet::new();
        for (offset, stamp) in self.records.iter().filter(|it| !found.records.contains_key(it.0)) {
            if *offset < found.start {
                counts.expired += usize::from(*offset < found.deleted_end);
            } else if self.kind.is_compacted() && latest[&stamp.key()] > *offset {
                counts.compacted += 1;
            } else {
                missing.insert(*offset);
            }
        }
        if let Some((first, last)) = missing.first().zip(missing.last()) {
            let (count, start, end) = (missing.len(), found.start, found.end);
            bail!("{count} records in {first}..={last} are missing from the log at {start}..{end}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a log of three offsets that was durable up to `durable_end`, after a transaction of
    /// two records. Returns the error message or the number of lost records.
    fn check(outcome: Outcome, durable_end: u64, offsets: &[u64]) -> Result<usize, String> {
        let batches = vec![(Some(0), vec![Stamp(0)]), (Some(1), vec![Stamp(1)])];
        let (mut model, mut counts) = (Model::new(LogKind::Plain), Counts::default());
        model.record(Write { batches, is_transaction: true, outcome });
        model.promise(Promises { durable_end, deleted_end: 0 });
        let records = offsets.iter().map(|offset| (*offset, Stamp(*offset))).collect();
        let found = Recovered { end: 3, records, ..Recovered::default() };
        model.check(&found, &mut counts).map(|()| counts.lost).map_err(|error| error.to_string())
    }

    #[test]
    fn only_an_unsynced_write_may_be_lost() {
        let acknowledged = Outcome::Acknowledged { end: 3 };
        assert_eq!(check(acknowledged, 3, &[0, 1]), Ok(0));
        assert_eq!(check(acknowledged, 0, &[]), Ok(2));
        assert!(check(acknowledged, 3, &[]).unwrap_err().contains("are missing"));
        assert!(check(acknowledged, 4, &[0, 1]).unwrap_err().contains("reuse offsets"));
    }

    #[test]
    fn a_transaction_is_visible_only_as_a_whole_and_only_if_it_may_have_committed() {
        assert_eq!(check(Outcome::Unknown, 0, &[0, 1]), Ok(0));
        assert_eq!(check(Outcome::Unknown, 0, &[]), Ok(0));
        assert!(check(Outcome::Unknown, 0, &[0]).unwrap_err().contains("are missing"));
        assert!(check(Outcome::Unknown, 0, &[0, 1, 2]).unwrap_err().contains("not None"));
        for outcome in [Outcome::Aborted, Outcome::Open] {
            assert!(check(outcome, 0, &[0, 1]).unwrap_err().contains("is visible"));
        }
    }
}
