//! The calls of a history, and the events from which the checker rebuilds it.

use serde::{Deserialize, Serialize};

/// The logs. The first one has the consumer.
pub(crate) const LOGS: [&str; 2] = ["input", "output"];
pub(crate) const CONSUMER: &str = "worker";
/// A record's key is its id modulo this.
pub(crate) const KEYS: u64 = 3;

pub(crate) const fn is_tombstone(id: u64) -> bool {
    id.is_multiple_of(7)
}

/// The offset and the unique id of each record.
pub(crate) type Records = Vec<(u64, u64)>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) log: usize,
    pub(crate) expected: Option<u64>,
    /// A key, and the offset that its latest record must have.
    pub(crate) latest: Option<(u64, Option<u64>)>,
    pub(crate) ids: Vec<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// `acked` has the first and the last offset that the client has processed.
    Write {
        batches: Vec<Batch>,
        is_atomic: bool,
        acked: Option<(u64, u64)>,
    },
    Ack(u64),
    Trim {
        log: usize,
        offset: u64,
    },
    Read {
        log: usize,
        from: u64,
        to: Option<u64>,
    },
    Latest {
        log: usize,
        key: u64,
    },
    KeyRecords {
        log: usize,
        key: u64,
        from: Option<u64>,
    },
    Last {
        log: usize,
        count: usize,
    },
    /// Reads this many of the consumer's records.
    Poll(usize),
    Start(usize),
    End(usize),
    Position,
    /// A shortage or a kill, after which failed writes may have used up offsets.
    Fault,
    /// Declares a log compacted, so that its reads may omit superseded records.
    Compacted(usize),
    /// Advances the clock, and runs the uploads and the compaction that are due.
    Maintain,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Done,
    Offsets(Vec<u64>),
    Offset(u64),
    Records(Records),
    Conflict,
    OutOfRange,
    Shortage,
    /// The call was cancelled, or the process was killed.
    Unknown,
}

/// One line of a child's output. The order of the lines is the order in time.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    Called(u64, Call),
    Returned(u64, Outcome),
}

impl Event {
    pub(crate) fn print(&self) {
        println!("{}", serde_json::to_string(self).expect("an event is serializable"));
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) began: i64,
    pub(crate) ended: i64,
    pub(crate) call: Call,
    pub(crate) outcome: Outcome,
}

/// Pairs the events. A call without a result may take effect until the process ends.
pub(crate) fn steps(events: Vec<Event>) -> Vec<Step> {
    let ended = i64::try_from(events.len()).expect("a history is short");
    let mut steps = std::collections::BTreeMap::new();
    for (time, event) in (0..).zip(events) {
        match event {
            Event::Called(id, call) => {
                steps.insert(id, Step { began: time, ended, call, outcome: Outcome::Unknown });
            }
            Event::Returned(_, Outcome::Unknown) => {}
            Event::Returned(id, outcome) => {
                let step = steps.get_mut(&id).expect("a call precedes its result");
                (step.ended, step.outcome) = (time, outcome);
            }
        }
    }
    steps.into_values().collect()
}
