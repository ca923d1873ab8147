//! The sequence of faults, which depends only on the seed.

use std::time::Duration;
use std::{fmt, iter};

use fastrand::Rng;
use xtask_rig::rng::Odds;

use super::links::Breakage;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    Pause,
    LoseTail,
    /// Breaks the broker's links to all other nodes. Clients still reach it.
    Isolate,
    BreakPeerLink,
    BreakControllerLinks,
    KillController,
    PauseController,
    /// Kills the broker while the controllers elect a new leader.
    KillDuringFailover,
    /// Kills the broker and its first peer.
    KillTwo,
    /// Kills two brokers, and changes `min.insync.replicas` while they are down.
    Reconfigure(Scope),
    /// Kills the broker and empties its log directory.
    ReplaceDisk,
    /// Fails the reads of the broker's segments with `EIO`.
    FailReads,
}

/// The level at which a config is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Topic,
    Cluster,
}

impl Action {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Kill => "SIGKILL",
            Self::Pause => "SIGSTOP",
            Self::LoseTail => "SIGKILL with a lost tail",
            Self::Isolate => "broken links to all nodes",
            Self::BreakPeerLink => "broken link to one broker",
            Self::BreakControllerLinks => "broken links to the controllers",
            Self::KillController => "SIGKILL of the active controller",
            Self::PauseController => "SIGSTOP of the active controller",
            Self::KillDuringFailover => "SIGKILL during a controller failover",
            Self::KillTwo => "SIGKILL of two brokers",
            Self::Reconfigure(Scope::Topic) => "a topic config change with two brokers down",
            Self::Reconfigure(Scope::Cluster) => "a cluster config change with two brokers down",
            Self::ReplaceDisk => "SIGKILL with a replaced disk",
            Self::FailReads => "read errors",
        }
    }

    /// Returns whether the broker's first peer fails too.
    pub(super) const fn hits_peer(self) -> bool {
        matches!(self, Self::KillTwo | Self::Reconfigure(_))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) action: Action,
    pub(super) broker: i32,
    /// The other two brokers. A single broken link or a second kill hits the first.
    pub(super) peers: [i32; 2],
    /// Whether the broker leads a third of the partitions, or none.
    pub(super) leads: bool,
    pub(super) breakage: Breakage,
    /// Ends the fault after this time, racing with its detection, instead of after the failover.
    pub(super) duration: Option<Duration>,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.action.name())?;
        if !matches!(self.action, Action::KillController | Action::PauseController) {
            let role = if self.leads { "leader" } else { "follower" };
            write!(formatter, ", {role} {}", self.broker)?;
        }
        if self.action.hits_peer() {
            write!(formatter, " and broker {}", self.peers[0])?;
        }
        self.duration.map_or(Ok(()), |duration| write!(formatter, ", for {duration:?}"))
    }
}

/// Each action, and whether its broker leads. The short campaign takes the first entries.
const ROUND: [(Action, bool); 22] = [
    (Action::Isolate, true),
    (Action::LoseTail, true),
    (Action::Pause, true),
    (Action::Kill, false),
    (Action::PauseController, true),
    (Action::Reconfigure(Scope::Topic), true),
    (Action::ReplaceDisk, true),
    (Action::FailReads, true),
    (Action::KillTwo, true),
    (Action::Reconfigure(Scope::Cluster), false),
    (Action::Kill, true),
    (Action::Pause, false),
    (Action::BreakPeerLink, true),
    (Action::BreakControllerLinks, true),
    (Action::KillController, true),
    (Action::KillDuringFailover, true),
    (Action::LoseTail, false),
    (Action::Isolate, false),
    (Action::ReplaceDisk, false),
    (Action::BreakPeerLink, false),
    (Action::LoseTail, true),
    (Action::Kill, true),
];

/// Returns endless rounds of faults. The first is in order and targets only our brokers.
pub(super) fn faults(seed: u64) -> impl Iterator<Item = Fault> {
    let (mut rng, mut left, mut is_first) = (Rng::with_seed(seed), ROUND.to_vec(), true);
    iter::repeat_with(move || {
        if left.is_empty() {
            (left, is_first) = (ROUND.to_vec(), false);
        }
        let (action, leads) = left.remove(if is_first { 0 } else { rng.usize(..left.len()) });
        // Broker 1 may be the Java one, whose read errors say nothing about Alluvium.
        let is_any = !is_first && action != Action::FailReads;
        let broker = if is_any && rng.one_in(5) { 1 } else { [2, 3][rng.usize(..2)] };
        let mut peers = [broker % 3 + 1, (broker + 1) % 3 + 1];
        peers.rotate_left(rng.usize(..2));
        if is_first && action.hits_peer() && peers[0] == 1 {
            peers.reverse();
        }
        let breakage = if rng.one_in(2) { Breakage::Stall } else { Breakage::Close };
        let is_brief = !is_first && rng.one_in(4);
        let duration = is_brief.then(|| Duration::from_millis(200 + rng.u64(..1800)));
        Fault { action, broker, peers, leads, breakage, duration }
    })
}
