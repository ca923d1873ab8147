//! Restarts, leader changes, outages, moves, flipped bits and full disks.

use std::ops::Range;

use alluvium_log_manager::Offset;
use alluvium_log_manager::record_format::{Entries, Entry, Position};
use anyhow::{Context, Result, ensure};
use fastrand::Rng;

use super::Year;
use crate::disk::Bit;
use crate::host::{HostKind, Shutdown};
use crate::report::{Event, Fault};
use crate::topic::{COMPACT, COMPACT_DELETE, DAY_MS, DELETE, Topic};

/// No node is stopped on purpose from this day on, because a restart would hide a leak.
const LAST_RESTART_DAY: i64 = 240;

/// No move or flip starts from this day on, so that every year has a stretch to check tombstones.
const LAST_CHORE_DAY: i64 = 315;

const OUTAGE_DAYS: i64 = 7;
const MOVE_DAYS: i64 = 6;
/// The days until an operator repairs a log that retention cannot clear.
const REPAIR_DAYS: i64 = 4;

/// More than an append and a roll write together.
const AMPLE_BYTES: u64 = 2048;

/// The position in a batch of the first bit that its CRC covers.
const CHECKED_BITS_FROM: u64 = 8 * 21;

/// The topics that are moved and corrupted, in turn.
const TARGETS: [&Topic; 3] = [&COMPACT, &COMPACT_DELETE, &DELETE];

pub struct Incidents {
    /// The absent node, and the day on which it returns.
    outage: Option<(usize, i64)>,
    next_outage_day: i64,
    /// A move or a flipped bit. They take turns, because a corrupt log cannot be copied.
    chore: Option<Chore>,
    chore_count: usize,
    restart_count: usize,
    /// The last day on which a copy lacked records or could not be compacted.
    pub last_hold_day: i64,
}

struct Chore {
    node: usize,
    topic: &'static Topic,
    first_day: i64,
    flip: Option<Flip>,
}

struct Flip {
    bit: Bit,
    /// The base offset of the next segment.
    end: Offset,
    place: String,
}

impl Incidents {
    pub fn new(rng: &mut Rng) -> Self {
        Self {
            outage: None,
            next_outage_day: rng.i64(10..20),
            chore: None,
            chore_count: 0,
            restart_count: 0,
            last_hold_day: 0,
        }
    }

    /// Returns the events that a host's year must include.
    pub fn required(kind: HostKind) -> Vec<Event> {
        let mut events = vec![Event::Restart, Event::Crash, Event::FullDisk, Event::RefusedAppend];
        events.extend(TARGETS.map(|it| Event::Flip(it.name)));
        if kind != HostKind::Standalone {
            events.extend(TARGETS.map(|it| Event::Move(it.name)));
            events.push(Event::FullDedupeBuffer);
        }
        if kind == HostKind::Replicas {
            events.extend([Event::LeaderChange, Event::Outage, Event::Truncation]);
        }
        events
    }
}

impl Year<'_> {
    /// Starts and ends the day's incidents. Every running node is in sync before and after.
    pub(super) fn disturb(&mut self) -> Result<()> {
        let day = self.report.day;
        if self.incidents.outage.is_some() || self.incidents.chore.is_some() {
            self.incidents.last_hold_day = day;
        }
        if self.host.kind == HostKind::Replicas {
            self.advance_outage()?;
            if self.rng.u8(..5) == 0 && self.host.change_leader(self.corrupt_node())? {
                self.report.count(Event::LeaderChange);
                self.commit()?;
            }
        }
        match self.incidents.chore.take() {
            Some(chore) => self.incidents.chore = self.advance_chore(chore)?,
            None if (10..LAST_CHORE_DAY).contains(&day) && self.rng.bool() => self.begin_chore()?,
            None => {}
        }
        // A second stopped node would leave too few in sync.
        if self.incidents.outage.is_none() && day < LAST_RESTART_DAY && self.rng.u8(..10) == 0 {
            self.restart()?;
        }
        Ok(())
    }

    fn corrupt_node(&self) -> Option<usize> {
        self.host.nodes.iter().position(|it| it.corrupt.is_some())
    }

    fn restart(&mut self) -> Result<()> {
        self.incidents.restart_count += 1;
        let is_clean = self.incidents.restart_count.is_multiple_of(2);
        self.report.count(if is_clean { Event::Restart } else { Event::Crash });
        let node = self.rng.usize(..self.host.nodes.len());
        self.bounce(node, if is_clean { Shutdown::Clean } else { Shutdown::Crash })
    }

    fn bounce(&mut self, node: usize, how: Shutdown) -> Result<()> {
        self.host.stop(node, how, self.corrupt_node())?;
        self.host.start(node, self.report)?;
        self.check_tables()
    }

    fn advance_outage(&mut self) -> Result<()> {
        let day = self.report.day;
        match self.incidents.outage {
            Some((node, last_day)) if day >= last_day => {
                self.incidents.outage = None;
                self.incidents.next_outage_day = day + self.rng.i64(3..15);
                self.host.start(node, self.report)?;
                self.report.count(Event::Outage);
                self.check_tables()
            }
            None if (self.incidents.next_outage_day..LAST_RESTART_DAY).contains(&day) => {
                let node = self.rng.usize(..self.host.nodes.len());
                if node == self.host.leader() {
                    self.workloads.iter_mut().try_for_each(|it| it.write_doomed(&self.host))?;
                }
                self.incidents.outage = Some((node, day + OUTAGE_DAYS));
                self.host.stop(node, Shutdown::Crash, self.corrupt_node())?;
                self.commit()
            }
            _ => Ok(()),
        }
    }

    fn begin_chore(&mut self) -> Result<()> {
        let first_day = self.report.day;
        let count = self.incidents.chore_count;
        let topic = TARGETS[count / 2 % TARGETS.len()];
        let is_move = count.is_multiple_of(2);
        let node = self.rng.usize(..self.host.nodes.len());
        // A corrupt leader could not serve a returning follower.
        let is_leader = self.host.kind == HostKind::Replicas && node == self.host.leader();
        if !self.host.nodes[node].is_running() || (is_leader && !is_move) {
            return Ok(());
        }
        self.incidents.chore_count += 1;
        let needs_restart = topic.retention_ms.is_none();
        if is_move && self.host.kind != HostKind::Standalone {
            self.host.nodes[node].begin_move(topic)?;
            self.incidents.chore = Some(Chore { node, topic, first_day, flip: None });
        } else if !is_move && (!needs_restart || first_day < LAST_RESTART_DAY) {
            let flip = Some(self.flip(node, topic)?);
            self.incidents.chore = Some(Chore { node, topic, first_day, flip });
        }
        Ok(())
    }

    /// Flips a random bit of a random sealed segment.
    fn flip(&mut self, node: usize, topic: &'static Topic) -> Result<Flip> {
        let log = self.host.nodes[node].log(topic).context("the node is stopped")?;
        let segments = log.segments();
        let sealed: Vec<_> = segments.windows(2).filter(|pair| pair[0].1 > 0).collect();
        let pair = self.rng.choice(sealed).context("no sealed segment has records")?;
        let (base, bytes) = pair[0];
        let path = log.dir().path().join(format!("{:020}.log", base.get()));
        let mut index = self.rng.u64(..8 * u64::from(bytes));
        if moves_batch_within_gap(std::fs::read(&path)?, index, base..pair[1].0) {
            index += CHECKED_BITS_FROM;
        }
        let bit = Bit::of(&path, index)?;
        bit.flip()?;
        self.host.nodes[node].corrupt = Some(topic);
        self.report.count(Event::Flip(topic.name));
        let place = format!("byte {} of segment {base} on node {node}", index / 8);
        Ok(Flip { bit, end: pair[1].0, place })
    }

    /// Returns the chore unless it has ended.
    fn advance_chore(&mut self, chore: Chore) -> Result<Option<Chore>> {
        let Chore { node, topic, .. } = chore;
        let days = self.report.day - chore.first_day;
        let Some(log) = self.host.nodes[node].log(topic) else { return Ok(Some(chore)) };
        let patience = topic.max_age_ms().map_or(REPAIR_DAYS, |ms| ms / DAY_MS);
        match &chore.flip {
            None if days >= MOVE_DAYS => {
                self.host.finish_move(node, self.report)?;
                self.report.count(Event::Move(topic.name));
            }
            Some(flip) if topic.retention_ms.is_some() && log.segments()[0].0 >= flip.end => {
                self.host.nodes[node].corrupt = None;
            }
            Some(flip) if days >= patience && self.incidents.outage.is_none() => {
                if topic.retention_ms.is_some() {
                    let detail = format!("{} flipped {days} days ago, and remains", flip.place);
                    self.report.violation(Fault::RetentionStopped, Some(topic), detail);
                }
                self.repair(node, topic, flip).with_context(|| format!("after {}", flip.place))?;
            }
            _ => return Ok(Some(chore)),
        }
        self.check_tables().map(|()| None)
    }

    /// Rebuilds a replica from its leader, or restores an only copy's segment as a backup would.
    fn repair(&mut self, node: usize, topic: &'static Topic, flip: &Flip) -> Result<()> {
        // The consumer has read a log that is about to be replaced.
        self.consumer = None;
        if self.host.kind == HostKind::Replicas {
            self.host.stop(node, Shutdown::Rebuild(topic), None)?;
        } else {
            self.host.stop(node, Shutdown::Clean, None)?;
            flip.bit.flip()?;
        }
        self.host.nodes[node].corrupt = None;
        self.host.start(node, self.report)
    }

    /// Sometimes fills the leader's disk for one append. Call this while expired files wait.
    pub(super) fn fill_disk(&mut self) -> Result<()> {
        if self.incidents.outage.is_some() || self.rng.u8(..8) > 0 {
            return Ok(());
        }
        let leader = self.host.leader();
        let topic = TARGETS[self.rng.usize(..TARGETS.len())];
        let disk = self.host.nodes[leader].disk.clone();
        // Without expired files the append must fail, which can take the directory offline.
        let is_hopeless = self.rng.u8(..3) == 0 && self.report.day < LAST_RESTART_DAY;
        if is_hopeless {
            self.host.clock.advance_ms(60_000);
            self.host.nodes[leader].tick()?;
            self.host.clock.advance_ms(60_000);
            self.host.nodes[leader].tick()?;
        } else if disk.expired_bytes()? < AMPLE_BYTES {
            return Ok(());
        }
        disk.fill()?;
        let appended = self.workloads[topic.index].write_plain(&self.host);
        let expired = disk.expired_bytes()?;
        disk.enlarge();
        let is_offline = self.host.nodes[leader].is_offline();
        if is_hopeless {
            ensure!(appended.is_err(), "an append succeeded on a full disk");
            self.report.count(Event::RefusedAppend);
        } else {
            self.report.count(Event::FullDisk);
            if appended.is_err() || is_offline {
                let error = appended.err().map_or("offline".into(), |it| format!("{it:#}"));
                let detail = format!("{expired} bytes have expired: {error}");
                self.report.violation(Fault::SpaceWithheld, None, detail);
            }
        }
        if is_offline {
            self.bounce(leader, Shutdown::Crash)?;
        }
        self.commit()
    }
}

/// Returns whether flipping a bit changes a batch's base offset, and leaves the offsets in order.
///
/// The CRC does not cover the base offset. Compaction could have written the resulting segment, so
/// no reader can detect the flip.
fn moves_batch_within_gap(mut segment: Vec<u8>, bit: u64, bounds: Range<Offset>) -> bool {
    let offsets = |bytes: &[u8]| -> Vec<_> {
        let of_batch = |entry| match entry {
            Ok(Entry::Batch(it)) => Some((it.header().base_offset(), it.header().last_offset())),
            _ => None,
        };
        Entries::new(bytes, Position::new(0)).map_while(of_batch).collect()
    };
    let before = offsets(&segment);
    segment[usize::try_from(bit / 8).expect("the bit is in the segment")] ^= 1 << (bit % 8);
    let after = offsets(&segment);
    before.len() == after.len()
        && before.iter().zip(&after).any(|(old, new)| old.0 != new.0)
        && after.iter().all(|it| bounds.contains(&it.0) && bounds.contains(&it.1))
        && after.windows(2).all(|pair| pair[0].1 < pair[1].0)
}
