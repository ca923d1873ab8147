//! Names the wrong results in a history that the model rejects.

use crate::history::{Call, Outcome, Step};

/// A wrong result, and the test for it.
type Symptom = (&'static str, fn(&[Step]) -> bool);

pub(crate) const SYMPTOMS: [Symptom; 3] = [
    ("a read omits a write that has returned", hides_write),
    ("a condition counts a write that the read before it omits", counts_unread_write),
    ("two atomic writes acknowledge the same record", acknowledges_twice),
];

/// Returns each successful batch as its write, log, first offset and condition.
fn written(steps: &[Step]) -> impl Iterator<Item = (&Step, usize, u64, Option<u64>)> {
    let writes = steps.iter().filter_map(|step| match (&step.call, &step.outcome) {
        (Call::Write { batches, .. }, Outcome::Offsets(offsets)) => {
            Some(batches.iter().zip(offsets).map(move |(it, at)| (step, it.log, *at, it.expected)))
        }
        _ => None,
    });
    writes.flatten()
}

/// Returns the written batches that compaction cannot remove.
fn uncompacted(steps: &[Step]) -> impl Iterator<Item = (&Step, usize, u64, Option<u64>)> {
    let compacts = |step: &Step, log| matches!(step.call, Call::Compacted(it) if it == log);
    written(steps).filter(move |it| !steps.iter().any(|step| compacts(step, it.1)))
}

fn omits(read: &Step, written_log: usize, offset: u64) -> bool {
    let (Call::Read { log, from, to }, Outcome::Records(found)) = (&read.call, &read.outcome)
    else {
        return false;
    };
    *log == written_log
        && (*from..to.unwrap_or(u64::MAX)).contains(&offset)
        && found.iter().all(|it| it.0 != offset)
}

fn hides_write(steps: &[Step]) -> bool {
    uncompacted(steps).any(|(write, log, offset, _)| {
        steps.iter().any(|read| write.ended < read.began && omits(read, log, offset))
    })
}

fn counts_unread_write(steps: &[Step]) -> bool {
    steps.iter().any(|read| {
        let Call::Read { log, to: to @ Some(_), .. } = read.call else { return false };
        written(steps).any(|it| (it.1, it.3) == (log, to) && read.ended < it.0.began)
            && uncompacted(steps).any(|it| omits(read, it.1, it.2))
    })
}

fn acknowledges_twice(steps: &[Step]) -> bool {
    let acked = steps.iter().filter_map(|step| match (&step.call, &step.outcome) {
        (Call::Write { acked, .. }, Outcome::Offsets(_)) => *acked,
        _ => None,
    });
    let mut ranges: Vec<_> = acked.collect();
    ranges.sort_unstable();
    ranges.windows(2).any(|pair| pair[1].0 <= pair[0].1)
}
