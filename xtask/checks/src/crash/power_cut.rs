//! Samples one of the states that a power loss can leave.
//!
//! A third of the samples are fully random. The others lose, or keep, exactly one thing: a
//! directory entry change or one file's data. Most bugs need no more, and uniform sampling rarely
//! produces such states.

use std::path::{Path, PathBuf};

use fastrand::Rng;
use xtask_rig::rng::Odds;

use super::crash_points::is_log;
use super::disk::{DataChange, Disk, NameChange, Node, State, put};

/// The unit of atomic writes.
const SECTOR: usize = 512;

/// The file system's allocation unit, which it zeroes past the end of a file.
const BLOCK: usize = 4096;

impl Disk {
    /// Returns a random state that a power loss at this point can leave.
    pub(super) fn after_power_cut(&self, rng: &mut Rng) -> State {
        let mut cut = match rng.u64(..3) {
            0 => PowerCut::by_chance(self, rng),
            1 => PowerCut::but_one(self, Tear::Kept, rng),
            _ => PowerCut::but_one(self, Tear::Lost, rng),
        };
        let mut state = State::default();
        cut.collect(0, Path::new(""), &mut state);
        state
    }

    /// Picks a file with unsynced data: the last one modified, a segment, or any.
    fn some_dirty_file(&self, rng: &mut Rng) -> Option<usize> {
        let last = self.last_changed.filter(|last| self.nodes[*last].is_dirty());
        if last.is_some() && rng.one_in(3) {
            return last;
        }
        let (mut dirty, mut logs) = (Vec::new(), Vec::new());
        let mut dirs = vec![0];
        while let Some(Node::Dir { now, .. }) = dirs.pop().map(|dir| &self.nodes[dir]) {
            for (name, node) in now {
                match &self.nodes[*node] {
                    Node::Dir { .. } => dirs.push(*node),
                    file if file.is_dirty() && is_log(Path::new(name)) => logs.push(*node),
                    file if file.is_dirty() => dirty.push(*node),
                    Node::File { .. } => {}
                }
            }
        }
        if logs.is_empty() || (!dirty.is_empty() && rng.one_in(2)) {
            logs = dirty;
        }
        (!logs.is_empty()).then(|| logs[rng.usize(..logs.len())])
    }
}

impl Node {
    const fn is_dirty(&self) -> bool {
        matches!(self, Self::File { pending, .. } if !pending.is_empty())
    }
}

/// The random choices for one sample.
struct PowerCut<'d> {
    disk: &'d Disk,
    rng: &'d mut Rng,
    /// Which directory entry changes reached the disk.
    chosen: Vec<bool>,
    /// The outcome for most files.
    most: Tear,
    /// The files with a different outcome.
    other: Other,
}

#[derive(Clone, Copy, Debug)]
enum Other {
    None,
    /// The file with this node number.
    One(usize, Tear),
    /// One file in three.
    Some,
}

impl<'d> PowerCut<'d> {
    fn by_chance(disk: &'d Disk, rng: &'d mut Rng) -> Self {
        let count = disk.names.len();
        let mut chosen = match rng.u64(..4) {
            0 => vec![false; count],
            1 => vec![true; count],
            2 => {
                let cut = rng.usize(..=count);
                (0..count).map(|at| at < cut).collect()
            }
            _ => (0..count).map(|_| rng.one_in(2)).collect(),
        };
        choose_tied(&disk.names, &mut chosen);
        let most = Tear::any(rng);
        Self { disk, rng, chosen, most, other: Other::Some }
    }

    /// Keeps everything except one change, or loses everything except one.
    fn but_one(disk: &'d Disk, most: Tear, rng: &'d mut Rng) -> Self {
        let is_kept = matches!(most, Tear::Kept);
        let mut chosen = vec![is_kept; disk.names.len()];
        let file = disk.some_dirty_file(rng);
        let mut other = Other::None;
        match file {
            Some(file) if chosen.is_empty() || rng.one_in(2) => {
                let tear = if rng.one_in(3) { most.opposite() } else { Tear::any(rng) };
                other = Other::One(file, tear);
                // Some bugs appear only if directory entries and data have opposite outcomes.
                chosen.fill(if rng.one_in(4) { !is_kept } else { is_kept });
            }
            _ if chosen.is_empty() => {}
            _ => {
                let one = rng.usize(..chosen.len());
                chosen[one] = !is_kept;
                if is_kept {
                    lose_tied(&disk.names, &mut chosen);
                } else {
                    choose_tied(&disk.names, &mut chosen);
                }
            }
        }
        Self { disk, rng, chosen, most, other }
    }

    fn collect(&mut self, node: usize, path: &Path, state: &mut State) {
        match &self.disk.nodes[node] {
            Node::File { now, durable, pending } => {
                let how = match self.other {
                    Other::One(other, tear) if other == node => tear,
                    Other::Some if self.rng.one_in(3) => Tear::any(self.rng),
                    _ => self.most,
                };
                let bytes = how.leaves(durable, now, pending, self.rng);
                state.files.insert(path.to_path_buf(), bytes);
            }
            Node::Dir { durable, .. } => {
                state.dirs.insert(path.to_path_buf());
                let mut names = durable.clone();
                for (change, is_chosen) in self.disk.names.iter().zip(&self.chosen) {
                    if *is_chosen && change.dir == node {
                        change.apply(&mut names);
                    }
                }
                for (name, child) in names {
                    let path: PathBuf = path.join(name);
                    self.collect(child, &path, state);
                }
            }
        }
    }
}

/// Keeps every earlier change that a kept change is ordered after.
fn choose_tied(names: &[NameChange], chosen: &mut [bool]) {
    for later in (0..chosen.len()).rev() {
        if chosen[later] {
            for (earlier, is_chosen) in chosen.iter_mut().enumerate().take(later) {
                *is_chosen |= names[later].is_tied_to(&names[earlier]);
            }
        }
    }
}

/// Drops every later change that is ordered after a lost change.
fn lose_tied(names: &[NameChange], chosen: &mut [bool]) {
    for earlier in 0..chosen.len() {
        if !chosen[earlier] {
            for (later, is_chosen) in chosen.iter_mut().enumerate().skip(earlier + 1) {
                *is_chosen &= !names[later].is_tied_to(&names[earlier]);
            }
        }
    }
}

/// The outcome for a file's unsynced data.
#[derive(Clone, Copy, Debug)]
enum Tear {
    Lost,
    Kept,
    /// A prefix of the writes survives, ending at any byte.
    Cut,
    /// Everything survives except one sector.
    Hole,
    /// Each sector is old, new or zeroed. The length is anywhere between the old and the new one.
    Sectors,
}

impl Tear {
    fn any(rng: &mut Rng) -> Self {
        match rng.u64(..8) {
            0 => Self::Lost,
            1 => Self::Kept,
            2 | 3 => Self::Cut,
            4 | 5 => Self::Hole,
            _ => Self::Sectors,
        }
    }

    const fn opposite(self) -> Self {
        if matches!(self, Self::Lost) { Self::Kept } else { Self::Lost }
    }

    fn leaves(self, durable: &[u8], now: &[u8], pending: &[DataChange], rng: &mut Rng) -> Vec<u8> {
        match self {
            _ if pending.is_empty() => durable.to_vec(),
            Self::Lost => durable.to_vec(),
            Self::Kept => now.to_vec(),
            // Truncation zeroes the rest of the block before the new length is persisted.
            _ if rng.one_in(3)
                && let Some(cut) = shortened(pending, durable.len()) =>
            {
                zeroed_after(durable, cut)
            }
            Self::Cut => cut(durable, pending, rng),
            Self::Hole => hole(durable, now, pending, rng),
            Self::Sectors => sectors(durable, now, pending, rng),
        }
    }
}

/// Returns the shortest pending truncation, if it is within the synced data.
fn shortened(pending: &[DataChange], len: usize) -> Option<usize> {
    let cut = |change: &DataChange| match change {
        DataChange::SetLen(new) if *new < len => Some(*new),
        _ => None,
    };
    pending.iter().filter_map(cut).min()
}

/// Returns the file at its old length, zeroed from the truncation point to the block's end.
fn zeroed_after(durable: &[u8], cut: usize) -> Vec<u8> {
    let mut bytes = durable.to_vec();
    let end = (cut + 1).next_multiple_of(BLOCK).min(bytes.len());
    bytes[cut..end].fill(0);
    bytes
}

fn cut(durable: &[u8], pending: &[DataChange], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = durable.to_vec();
    let whole = rng.usize(..pending.len());
    for change in &pending[..whole] {
        put(&mut bytes, change);
    }
    match &pending[whole] {
        DataChange::Write(at, new) => {
            let part = new[..rng.usize(..=new.len())].to_vec();
            put(&mut bytes, &DataChange::Write(*at, part));
        }
        change => put(&mut bytes, change),
    }
    bytes
}

fn hole(durable: &[u8], now: &[u8], pending: &[DataChange], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = now.to_vec();
    let dirty: Vec<usize> = (0..bytes.len())
        .step_by(SECTOR)
        .filter(|start| is_dirty(pending, *start, (start + SECTOR).min(now.len()), durable))
        .collect();
    if !dirty.is_empty() {
        let start = dirty[rng.usize(..dirty.len())];
        let end = (start + SECTOR).min(bytes.len());
        copy_padded(durable, start, &mut bytes[start..end]);
    }
    bytes
}

fn sectors(durable: &[u8], now: &[u8], pending: &[DataChange], rng: &mut Rng) -> Vec<u8> {
    let (short, long) = (durable.len().min(now.len()), durable.len().max(now.len()));
    let len = match rng.u64(..3) {
        0 => now.len(),
        1 => long,
        _ => short + rng.usize(..=long - short),
    };
    let mut bytes = vec![0; len];
    for start in (0..len).step_by(SECTOR) {
        let end = (start + SECTOR).min(len);
        let target = &mut bytes[start..end];
        match if is_dirty(pending, start, end, durable) { rng.u64(..5) } else { 0 } {
            0 | 1 => copy_padded(durable, start, target),
            // Only new blocks can read as zeros. Synced bytes never do.
            2 if start < durable.len() => copy_padded(durable, start, target),
            2 => {}
            _ => copy_padded(now, start, target),
        }
    }
    bytes
}

/// Copies from `start`, padding with zeros past the end of `source`.
fn copy_padded(source: &[u8], start: usize, target: &mut [u8]) {
    let source = source.get(start..).unwrap_or_default();
    let (copied, padding) = target.split_at_mut(source.len().min(target.len()));
    copied.copy_from_slice(&source[..copied.len()]);
    padding.fill(0);
}

fn is_dirty(pending: &[DataChange], start: usize, end: usize, durable: &[u8]) -> bool {
    pending.iter().any(|change| match change {
        DataChange::Write(at, bytes) => *at < end && at + bytes.len() > start,
        DataChange::SetLen(len) => end > *len || end > durable.len(),
        DataChange::Mapped(new) => new.get(start..end) != durable.get(start..end),
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::trace::Event;
    use super::*;

    /// Returns a disk with one durable sector, two pending sectors and a pending directory.
    fn disk() -> Disk {
        let mut disk = Disk::new();
        let (dir, log) = (PathBuf::from("a"), PathBuf::from("a/0.log"));
        let write = |at| Event::Write { path: log.clone(), at, bytes: vec![1; SECTOR] };
        for event in [
            Event::Mkdir { path: dir.clone() },
            Event::Open { path: log.clone(), cut: false },
            write(0),
            Event::Sync { path: log.clone() },
            Event::Sync { path: dir },
            Event::Sync { path: PathBuf::new() },
            write(SECTOR),
            write(2 * SECTOR),
            Event::Mkdir { path: "b".into() },
        ] {
            disk.apply(&event).unwrap();
        }
        disk
    }

    #[test]
    fn synced_data_survives_every_power_loss() {
        let (disk, mut rng) = (disk(), Rng::with_seed(1));
        for _ in 0..500 {
            let state = disk.after_power_cut(&mut rng);
            let log = &state.files[Path::new("a/0.log")];
            assert_eq!(log[..SECTOR], [1; SECTOR]);
        }
    }

    #[test]
    fn each_single_change_is_lost_in_some_sample() {
        let (disk, mut rng) = (disk(), Rng::with_seed(1));
        let states: Vec<_> = (0..100).map(|_| disk.after_power_cut(&mut rng)).collect();
        let seen = |has_folder: bool, log: &[u8]| {
            let is_so = |state: &State| {
                state.dirs.contains(Path::new("b")) == has_folder
                    && state.files[Path::new("a/0.log")] == log
            };
            states.iter().any(is_so)
        };
        let (old, new) = (vec![1; SECTOR], vec![1; 3 * SECTOR]);
        let mut hole = new.clone();
        hole[SECTOR..2 * SECTOR].fill(0);
        assert!(seen(false, &new), "only the directory is lost");
        assert!(seen(true, &old), "only the directory is kept");
        assert!(seen(true, &hole), "only one sector is lost");
    }
}
