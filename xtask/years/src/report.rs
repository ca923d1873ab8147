//! The violations and the event counts of one host's year.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use crate::host::HostKind;
use crate::topic::Topic;

/// A kind of violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A deleted key has a value.
    RevivedKey,
    /// A committed read returns a record that was aborted or never replicated.
    AbortedRecord,
    /// A key lacks its latest committed value.
    LostRecord,
    /// A consumer read a log within `delete.retention.ms`, and differs from a new reader.
    StaleConsumer,
    /// A log far exceeds a retention limit.
    RetentionStopped,
    /// A tombstone or an abort marker remains long after every copy has it.
    TombstoneKept,
    /// A log tracks producers that have long been idle.
    ProducersKept,
    /// A write failed, or a directory went offline, while expired files took up space.
    SpaceWithheld,
    /// Segments last only a small part of the roll time.
    ShortSegments,
    /// The last month needs much more of this resource than the second.
    Growth(&'static str),
    /// This event never happened, so the year proves nothing about it.
    NotExercised(Event),
    /// A call failed without a cause. This ends the year.
    Error,
}

/// A situation that a year must include.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Commit,
    Abort,
    Restart,
    Crash,
    LeaderChange,
    Outage,
    Truncation,
    Move(&'static str),
    Flip(&'static str),
    FullDisk,
    RefusedAppend,
    FullDedupeBuffer,
    TableCheck,
    ConsumerCheck,
    TombstoneCheck,
}

pub struct Report {
    host: HostKind,
    seed: u64,
    pub day: i64,
    violations: BTreeSet<(Fault, Option<&'static str>)>,
    events: BTreeMap<Event, u32>,
}

impl Report {
    pub fn new(host: HostKind, seed: u64) -> Self {
        Self { host, seed, day: 0, violations: BTreeSet::new(), events: BTreeMap::new() }
    }

    /// Records a violation, and prints the first of each kind for each topic.
    pub fn violation(&mut self, fault: Fault, topic: Option<&Topic>, detail: impl Display) {
        let name = topic.map(|it| it.name);
        if self.violations.insert((fault, name)) {
            let place = name.map(|name| format!(" in `{name}`")).unwrap_or_default();
            let Self { host, seed, day, .. } = self;
            println!("VIOLATION seed {seed}, {host:?}, day {day}: {fault:?}{place}: {detail}");
        }
    }

    pub fn count(&mut self, event: Event) {
        *self.events.entry(event).or_default() += 1;
    }

    /// Records a violation for each of `events` that never happened.
    pub fn require(&mut self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            if !self.events.contains_key(&event) {
                self.violation(Fault::NotExercised(event), None, "it never happened");
            }
        }
    }

    pub fn print_summary(&self, usage: &str) {
        println!("seed {}, {:?}: {usage}\n  {:?}", self.seed, self.host, self.events);
    }

    pub fn is_clean(&self) -> bool {
        self.violations.is_empty()
    }
}
