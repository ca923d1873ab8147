//! One stall of a cluster member's disk: its schedule and its checks.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::cluster::Cluster;
use xtask_rig::device::Device;

use super::load::{Load, Target};
use super::member::{LAGGARD, Member, RESTARTED, SUBJECT};
use super::topics::{Pair, find, isr, prepare};

const LENGTH: Duration = Duration::from_secs(18);
/// The limit for one step on the healthy disk. A stalled client must exceed it.
const BOUND: Duration = Duration::from_secs(4);
/// Until then, only the follower that is catching up uses the stalled disk. Its read is therefore
/// the first sign of the stall that the broker gets.
const CLIENTS_START: Duration = Duration::from_secs(2);
/// The ISRs change while the stalled disk's appends are waiting.
const RESTART: Duration = Duration::from_secs(3);
/// By then, ext4's periodic journal commit is waiting, and so would an access time update.
const CACHED_CONSUMERS_START: Duration = Duration::from_secs(8);
const HEALTHY_INTERVAL: Duration = Duration::from_millis(100);
const STALLED_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stall {
    /// `fsfreeze`: every write waits, and reads continue.
    Frozen,
    /// The device completes no request: syncs and uncached reads wait.
    Paused,
}

impl Stall {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Frozen => "frozen",
            Self::Paused => "paused",
        }
    }

    /// Returns whether the load cannot finish a step during the stall.
    fn must_delay(self, load: Load) -> bool {
        match self {
            Self::Frozen => !matches!(load, Load::Cached | Load::Cold),
            Self::Paused => load == Load::Cold || load.configs().contains("flush.messages"),
        }
    }

    fn hold<T>(self, disk: &Device, task: impl FnOnce() -> T) -> Result<T> {
        match self {
            Self::Frozen => disk.frozen(task),
            Self::Paused => Ok(disk.paused(task)),
        }
    }
}

/// Runs one stall on new topics, and returns a summary.
pub(super) fn run(member: &mut Member, stall: Stall) -> Result<String> {
    let pairs = prepare(member, stall.name()).context("cannot prepare the stall")?;
    let stacks = member.cluster.dir.join(format!("stacks-{}.txt", stall.name()));
    let mut failures = Vec::new();
    let longest = endure(member, stall, &pairs, &stacks, &mut failures)?;
    let mut records = 0;
    for Pair { healthy, stalled } in &pairs {
        let topic = &healthy.place.topic;
        // The replicas of a tiered partition delete their local segments independently.
        let replicated = if healthy.load == Load::Tiered {
            member.cluster.await_in_sync(topic).map(drop)
        } else {
            member.cluster.compare_replicas(topic)
        };
        failures.extend(replicated.err());
        for target in [healthy, stalled] {
            match target.verify() {
                Ok(count) => records += count,
                Err(error) => failures.push(error.context(target.place.to_string())),
            }
        }
    }
    let failures: Vec<_> = failures.iter().map(|it| format!("\n  {it:#}")).collect();
    ensure!(failures.is_empty(), "see {}{}", stacks.display(), failures.concat());
    Ok(format!("{records} records are in order; the slowest healthy step took {longest:.0?}"))
}

/// Runs all clients during the stall, and returns the longest step on the healthy disk.
fn endure(
    member: &mut Member,
    stall: Stall,
    pairs: &[Pair],
    stacks: &Path,
    failures: &mut Vec<anyhow::Error>,
) -> Result<Duration> {
    let Member { cluster, stalling, .. } = member;
    let pid = cluster.node(SUBJECT).pid()?;
    thread::scope(|scope| {
        // The stall has its own thread, so that it ends on time whatever else waits.
        let (announce, announcement) = channel();
        let holder = scope.spawn(move || {
            stall.hold(stalling, || {
                let began = Instant::now();
                announce.send(began)?;
                sample_stacks(pid, stacks, began)
            })?
        });
        let Ok(began) = announcement.recv() else {
            return join(holder).and(Err(anyhow!("the stall did not begin")));
        };
        let start = |target, client, delay, interval| {
            scope.spawn(move || repeat(target, client, began, delay, interval))
        };
        let mut clients = Vec::new();
        for Pair { healthy, stalled } in pairs {
            let is_cached = stalled.load == Load::Cached;
            let delay = if is_cached { CACHED_CONSUMERS_START } else { CLIENTS_START };
            let waiting = 1..=stalled.load.stalled_clients();
            let waiting = waiting.map(|client| start(stalled, client, delay, STALLED_INTERVAL));
            let probe = start(healthy, 1, Duration::ZERO, HEALTHY_INTERVAL);
            clients.push((probe, waiting.collect::<Vec<_>>()));
        }
        failures.extend(watch_followers(cluster, stall, pairs, began).err());
        join(holder)?;

        let mut longest = Duration::ZERO;
        for (pair, (probe, waiting)) in pairs.iter().zip(clients) {
            let healthy = join(probe).and_then(|wait| {
                longest = longest.max(wait);
                ensure!(wait < BOUND, "a step took {wait:.1?}");
                Ok(())
            });
            let waits: Vec<_> = waiting.into_iter().map(join).collect();
            let stalled = check_stalled(stall, pair.stalled.load, waits);
            failures.extend(healthy.context(format!("healthy {}", pair.healthy.place)).err());
            failures.extend(stalled.context(format!("stalled {}", pair.stalled.place)).err());
        }
        Ok(longest)
    })
}

/// Repeats a client's step until the stall ends, and returns the longest one.
fn repeat(
    target: &Target,
    client: u32,
    began: Instant,
    delay: Duration,
    interval: Duration,
) -> Result<Duration> {
    thread::sleep(delay.saturating_sub(began.elapsed()));
    let mut longest = None;
    for turn in (0..).take_while(|_| began.elapsed() < LENGTH) {
        let start = Instant::now();
        target.step(client, turn)?;
        longest = longest.max(Some(start.elapsed()));
        thread::sleep(interval.min(LENGTH.saturating_sub(began.elapsed())));
    }
    longest.context("the client did not run during the stall")
}

fn check_stalled(stall: Stall, load: Load, waits: Vec<Result<Duration>>) -> Result<()> {
    for wait in waits {
        let wait = wait?;
        ensure!(wait > BOUND || !stall.must_delay(load), "a client waited only {wait:.1?}");
    }
    Ok(())
}

/// Restarts a follower, and checks the ISRs until the stall ends.
fn watch_followers(
    cluster: &mut Cluster,
    stall: Stall,
    pairs: &[Pair],
    began: Instant,
) -> Result<()> {
    let backlog = &find(pairs, Load::Backlog)?.stalled.place;
    let was_behind = !isr(cluster, backlog)?.contains(&LAGGARD);
    thread::sleep(RESTART.saturating_sub(began.elapsed()));
    cluster.node(RESTARTED).stop()?;
    cluster.spawn(RESTARTED)?;
    let mut is_restarted = false;
    let mut is_behind = was_behind;
    // The margin keeps the last observation within the stall.
    while began.elapsed() + Duration::from_secs(1) < LENGTH {
        is_restarted = cluster.node(RESTARTED).is_ready();
        is_behind = !isr(cluster, backlog)?.contains(&LAGGARD);
        for Pair { healthy, .. } in pairs.iter().filter(|it| it.healthy.load.replicas().len() > 1) {
            let isr = isr(cluster, &healthy.place)?;
            let mut replicas = healthy.load.replicas().iter();
            let is_full = replicas.all(|it| isr.contains(it) || *it == RESTARTED);
            ensure!(is_full, "the ISR of healthy {} shrank to {isr:?}", healthy.place);
        }
        thread::sleep(HEALTHY_INTERVAL);
    }
    ensure!(is_restarted, "broker {RESTARTED} did not restart within the stall");
    ensure!(was_behind, "the follower of {backlog} caught up before the stall");
    ensure!(is_behind || stall == Stall::Frozen, "the follower of {backlog} did not wait");
    Ok(())
}

/// Returns when the stall is due to end. Until then, it saves the kernel stacks of a process's
/// threads at intervals, so that a failure shows which call was blocked.
fn sample_stacks(pid: u32, path: &Path, began: Instant) -> Result<()> {
    // A thread may have exited, and not every kernel provides stacks.
    let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
    let mut text = String::new();
    while let Some(left) = LENGTH.checked_sub(began.elapsed()) {
        thread::sleep(left.min(BOUND / 2));
        writeln!(text, "# {:.1?} into the stall\n", began.elapsed())?;
        for task in workspace::entries(Path::new(&format!("/proc/{pid}/task")))? {
            writeln!(text, "{}{}", read(task.join("comm")), read(task.join("stack")))?;
        }
    }
    Ok(fs::write(path, text)?)
}

fn join<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().ok().context("a thread panicked")?
}
