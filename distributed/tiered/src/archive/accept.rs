//! Decides which losses of a partition stay on record, and which the operator has accepted.

use std::collections::BTreeSet;
use std::ops::Range;

use alluvium_log_manager::Offset;

use super::generation::Generation;
use super::loss::Change;
use super::{BackupRun, Loss, Result};

/// The losses that the operator accepts for one partition or disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accept {
    Nothing,
    /// The losses that a committed run has reported.
    Reported,
    All,
}

impl Accept {
    pub(super) fn covers(self, was_reported: bool) -> bool {
        self == Self::All || (self == Self::Reported && was_reported)
    }
}

/// What a generation remembers of earlier acceptances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Accepted {
    /// The accepted gaps that the source still has.
    pub(super) holes: Vec<Range<Offset>>,
    /// The [unproven](super::unproven) files below this generation number can be pruned.
    pub(super) unproven_below: u32,
}

/// The result of comparing a new generation with the previous one.
#[derive(Default)]
pub(super) struct Verdict {
    pub(super) losses: Vec<Loss>,
    /// The losses that this backup has accepted.
    pub(super) dropped: Vec<Loss>,
    pub(super) accepted: Accepted,
    /// The records whose deletion is unproven, by the generation that has them.
    pub(super) unproven: Vec<(u32, BTreeSet<Offset>)>,
    /// The generations with such records that must stay whole.
    pub(super) held: Vec<u32>,
}

impl Change<'_> {
    /// Finds the losses since `previous`, adds a lost `tail`, and applies `accept`.
    pub(super) fn verdict(
        &self,
        previous: Option<&(u32, Generation)>,
        tail: Option<&Loss>,
        accept: Accept,
    ) -> Result<Verdict> {
        let mut losses = match previous.map(|(number, old)| self.losses(*number, old)) {
            // Accepting all losses also gets past a generation that cannot be downloaded.
            Some(found) if found.is_ok() || accept != Accept::All => found?,
            _ => self.new.losses.clone(),
        };
        let unproven = losses.extract_if(.., |it| !it.unproven.is_empty());
        let mut unproven: Vec<_> =
            unproven.filter_map(|it| Some((it.generation?, it.unproven))).collect();
        let (mut accepted, mut held) =
            previous.map(|it| (it.1.accepted.clone(), it.1.unproven.clone())).unwrap_or_default();
        let was_accepted = |loss: &Loss| accepted.holes.iter().any(|it| loss.is_within(it));
        losses.extend(tail.filter(|it| !was_accepted(it) && !is_among(it, &losses)).cloned());
        let is_open = self.has_unproven || !losses.is_empty() || !held.is_empty();
        let report = if is_open && accept == Accept::Reported { self.last_report()? } else { None };
        let reported = report.as_ref().map_or(&[][..], |it| &it.1.losses);
        // A loss that has grown is a new one, because a later generation has the other records.
        let was_reported = |loss: &Loss| match loss.generation {
            None => is_among(loss, reported) || was_accepted(loss),
            held => reported.iter().any(|it| it.generation == held && loss.is_within(&it.offsets)),
        };
        let dropped = losses.extract_if(.., |it| accept.covers(was_reported(it))).collect();
        let holes = self.new.losses.iter().chain(tail).filter(|it| !is_among(it, &losses));
        accepted.holes = holes.map(|it| it.offsets.clone()).collect();
        let below = if accept == Accept::All {
            unproven.clear();
            previous.map(|it| it.0.saturating_add(1))
        } else {
            report.as_ref().map(|it| it.0)
        };
        if let Some(below) = below {
            held.retain(|it| *it >= below);
            if self.has_unproven {
                accepted.unproven_below = accepted.unproven_below.max(below);
            }
        }
        // During a loss, the comparison would also select the lost records.
        for number in held.iter().filter(|_| losses.is_empty()) {
            unproven.extend(self.vanished_keys(*number)?.map(|offsets| (*number, offsets)));
        }
        held.retain(|number| unproven.iter().all(|it| it.0 != *number));
        Ok(Verdict { losses, dropped, accepted, unproven, held })
    }

    /// Returns the partition's generation in its newest run. A killed run has reported nothing.
    fn last_report(&self) -> Result<Option<(u32, Generation)>> {
        let run = BackupRun::newest(self.bucket, |it| it.generation(self.id).is_some());
        let read = run.and_then(|run| {
            let number = run.and_then(|it| it.generation(self.id));
            number.map(|it| Ok((it, Generation::read(self.bucket, self.id, it)?))).transpose()
        });
        read.or_else(|error| if error.damaged().is_some() { Ok(None) } else { Err(error) })
    }
}

fn is_among(loss: &Loss, others: &[Loss]) -> bool {
    others.iter().any(|it| loss.is_within(&it.offsets))
}
