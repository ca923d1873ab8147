//! The sequential model of `docs/reference/consistency.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

use crate::history::{Batch, Call, KEYS, Outcome, Records, Step, is_tombstone};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Log {
    start: u64,
    end: u64,
    is_compacted: bool,
    /// Includes the trimmed and the compacted records.
    records: Records,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct State {
    logs: [Log; 2],
    position: u64,
    /// Whether each `end` is only a lower bound.
    has_fault: bool,
}

/// Its state is the set of states that the calls with an unknown outcome allow.
#[derive(Clone, Debug)]
struct Store;

impl Model for Store {
    type State = BTreeSet<State>;
    type Op = Step;
    type Metadata = ();

    fn init() -> Self::State {
        [State::default()].into()
    }

    fn step(states: &Self::State, Step { call, outcome, .. }: &Step) -> (bool, Self::State) {
        let apply = |mut state: State| state.apply(call, outcome).then_some(state);
        let mut next: BTreeSet<_> = states.iter().cloned().filter_map(apply).collect();
        if *outcome == Outcome::Unknown {
            next.extend(states.iter().cloned());
        }
        (!next.is_empty(), next)
    }
}

/// Searches for an order of the steps that the model allows.
pub(crate) fn check(steps: &[Step]) -> CheckResult {
    // A consumer's iterator skips what is acknowledged and trimmed while it runs.
    let is_overtaken = |step: &Step| {
        let mut trims = steps.iter().filter(|it| matches!(it.call, Call::Trim { log: 0, .. }));
        matches!(step.call, Call::Poll(_))
            && trims.any(|it| it.began < step.ended && step.began < it.ended)
    };
    let checked = steps.iter().filter(|it| {
        it.outcome != Outcome::Shortage && !matches!(it.call, Call::Maintain) && !is_overtaken(it)
    });
    let operations = checked.map(|step| Operation::<Store> {
        client_id: None,
        call_time: step.began,
        return_time: step.ended,
        op: step.clone(),
        metadata: None,
    });
    check_operations_timeout(&operations.collect::<Vec<_>>(), Duration::from_mins(5))
}

impl Log {
    fn between(&self, from: u64, to: u64) -> Records {
        self.records.iter().copied().filter(|it| (from..to).contains(&it.0)).collect()
    }

    fn kept(&self) -> Records {
        self.between(self.start, u64::MAX)
    }

    fn last_of(&self, key: u64) -> Option<(u64, u64)> {
        self.kept().into_iter().rfind(|it| it.1 % KEYS == key)
    }

    /// Returns whether `found` has the first `count` of the records that compaction may leave.
    fn shows(&self, found: &[(u64, u64)], all: &[(u64, u64)], count: usize) -> bool {
        let is_superseded = |(offset, id): &(u64, u64)| {
            self.records.iter().any(|it| it.0 > *offset && it.1 % KEYS == id % KEYS)
        };
        let left =
            all.iter().filter(|it| !self.is_compacted || found.contains(it) || !is_superseded(it));
        left.take(count).eq(found)
    }

    /// Returns whether a range can be without records.
    fn may_be_empty(&self, from: u64, to: u64) -> bool {
        self.shows(&[], &self.between(from, to), usize::MAX)
    }

    fn has_latest(&self, batch: &Batch) -> bool {
        batch.latest.is_none_or(|(key, expected)| match self.last_of(key) {
            Some((offset, id)) => expected.map_or(is_tombstone(id), |it| it == offset),
            None => expected.is_none(),
        })
    }

    fn ends_at(&mut self, offset: u64, has_fault: bool) -> bool {
        let end = std::mem::replace(&mut self.end, offset);
        end == offset || (has_fault && end < offset)
    }
}

impl State {
    /// Applies a call, and returns whether it can have this outcome.
    fn apply(&mut self, call: &Call, outcome: &Outcome) -> bool {
        match (call, outcome) {
            (Call::Write { batches, is_atomic, acked }, _) => {
                return self.write(batches, *is_atomic, *acked, outcome);
            }
            (&Call::End(log), &Outcome::Offset(end)) => {
                return self.logs[log].ends_at(end, self.has_fault);
            }
            (Call::Fault, _) => self.has_fault = true,
            (&Call::Compacted(log), _) => self.logs[log].is_compacted = true,
            (Call::Ack(offset), Outcome::Done | Outcome::Unknown) => {
                self.position = self.position.max(offset + 1);
            }
            (&Call::Trim { log, offset }, Outcome::Done | Outcome::Unknown) => {
                self.logs[log].start = self.logs[log].start.max(offset);
            }
            _ => return self.allows_read(call, outcome),
        }
        true
    }

    fn write(
        &mut self,
        batches: &[Batch],
        is_atomic: bool,
        acked: Option<(u64, u64)>,
        outcome: &Outcome,
    ) -> bool {
        let is_refused = acked.is_some_and(|(first, _)| first < self.position)
            || !batches.iter().all(|it| self.logs[it.log].has_latest(it));
        let offsets = match outcome {
            Outcome::Conflict => {
                let may_differ = |it: &Batch| {
                    it.expected.is_some_and(|end| self.has_fault || end != self.logs[it.log].end)
                };
                // Another worker can acknowledge a record that compaction hid from this one's read.
                let moved = self.position.checked_sub(1).zip(acked);
                let is_moved =
                    moved.is_some_and(|(last, it)| self.logs[0].may_be_empty(last, it.0));
                return is_refused || is_moved || batches.iter().any(may_differ);
            }
            Outcome::Offsets(offsets) => offsets.clone(),
            Outcome::Unknown => batches.iter().map(|it| self.logs[it.log].end).collect(),
            _ => return false,
        };
        self.position = acked.map_or(self.position, |(_, last)| last + 1);
        let append = |(batch, first): (&Batch, u64)| {
            let log = &mut self.logs[batch.log];
            let is_next = log.ends_at(first, self.has_fault);
            log.records.extend((first..).zip(batch.ids.iter().copied()));
            // A shortage can delay the marker.
            log.end += batch.ids.len() as u64 + u64::from(is_atomic && !self.has_fault);
            is_next && batch.expected.is_none_or(|it| it == first)
        };
        !is_refused && batches.iter().zip(offsets).all(append)
    }

    fn allows_read(&self, call: &Call, outcome: &Outcome) -> bool {
        let (input, position) = (&self.logs[0], self.position);
        let has_loss = !input.between(position, input.start).is_empty();
        match (call, outcome) {
            (&Call::Read { log, from, .. }, Outcome::OutOfRange) => from < self.logs[log].start,
            (&Call::Read { log, from, to }, Outcome::Records(found)) => {
                let (log, to) = (&self.logs[log], to.unwrap_or(u64::MAX));
                (from >= log.start || from >= to)
                    && log.shows(found, &log.between(from, to), usize::MAX)
            }
            (&Call::Latest { log, key }, Outcome::Records(found)) => {
                found.first().copied()
                    == self.logs[log].last_of(key).filter(|it| !is_tombstone(it.1))
            }
            (&Call::KeyRecords { log, key, from }, _) => {
                let log = &self.logs[log];
                let mut own = log.between(from.unwrap_or(log.start), u64::MAX);
                own.retain(|it| it.1 % KEYS == key);
                let live = own
                    .rsplit(|it| from.is_none() && is_tombstone(it.1))
                    .next()
                    .unwrap_or_default();
                let is_trimmed = from.is_some_and(|it| it < log.start);
                match outcome {
                    Outcome::Records(found) => !is_trimmed && log.shows(found, live, usize::MAX),
                    _ => is_trimmed && *outcome == Outcome::OutOfRange,
                }
            }
            (&Call::Last { log, count }, Outcome::Records(found)) => {
                let reversed = |it: &Records| it.iter().rev().copied().collect::<Records>();
                self.logs[log].shows(&reversed(found), &reversed(&self.logs[log].kept()), count)
            }
            (Call::Poll(_), Outcome::OutOfRange) => has_loss,
            (&Call::Poll(count), Outcome::Records(found)) => {
                let unread = input.between(position.max(input.start), u64::MAX);
                input.may_be_empty(position, input.start) && input.shows(found, &unread, count)
            }
            (&Call::Start(log), &Outcome::Offset(start)) => start == self.logs[log].start,
            // A position can pass deleted markers.
            (Call::Position, &Outcome::Offset(found)) => {
                (position..=position.max(input.start)).contains(&found)
                    && input.may_be_empty(position, found)
            }
            _ => false,
        }
    }
}
