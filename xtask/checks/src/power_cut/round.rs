//! One round: mounts the disk, starts the child process, cuts the power and checks its events.

use std::io::BufRead;
use std::num::NonZeroUsize;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;
use std::{env, fs, thread};

use alluvium_store::Durability;
use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use rustix::process::Signal;
use xtask::workspace;
use xtask_rig::process::Process;
use xtask_rig::rng::Odds;

use super::child::{self, STORE};
use super::counts::Counts;
use super::disk::Disk;
use super::event::{Event, Outcome, Promises, Recovered};
use super::model::Model;
use super::records::LogKind;

/// The most events before a power cut. A write takes about four.
const MAX_EVENTS: usize = 2500;

/// A store under test, across its power cuts.
#[derive(Debug)]
pub(super) struct Subject {
    durability: Durability,
    /// In the order of [`LogKind::ALL`].
    models: [Model; 4],
    /// Whether the store has acknowledged the creation of its logs.
    is_created: bool,
}

impl Subject {
    pub(super) fn new(durability: Durability) -> Self {
        Self { durability, models: LogKind::ALL.map(Model::new), is_created: false }
    }

    /// Runs one round. One in five aims the power cut at startup instead of at the writers.
    pub(super) fn run_until_cut(
        &mut self,
        disk: &Disk,
        rng: &mut Rng,
        counts: &mut Counts,
    ) -> Result<()> {
        // Counting events instead of time gives a round the same work on a slow machine.
        let event_count = if rng.one_in(5) { 1 } else { 2 + rng.usize(..MAX_EVENTS) };
        let delay = Duration::from_millis(rng.u64(..30));
        let events = disk.mounted(|mount_point| {
            let command = command(mount_point, self.durability, !self.is_created, rng.u64(..))?;
            cut_after(disk, command, event_count, delay)
        })?;
        let has_recovered = events.iter().any(|event| matches!(event, Event::Recovered(_)));
        events.into_iter().try_for_each(|event| self.apply(event, counts))?;
        counts.cuts += 1;
        counts.cuts_at_startup += u64::from(!has_recovered);
        Ok(())
    }

    /// Checks the last recovery, closes and verifies the store, and deletes it.
    pub(super) fn finish(mut self, disk: &Disk, counts: &mut Counts) -> Result<()> {
        disk.mounted(|mount_point| {
            let (store, _, found) = child::recover(mount_point, self.durability, !self.is_created)?;
            self.check(&found, counts)?;
            store.close()?;
            let dir = [mount_point.join(STORE)];
            let summary = alluvium::verify(&dir, NonZeroUsize::MIN);
            let is_valid = summary.damage == 0 && summary.failures == 0 && summary.partitions > 0;
            ensure!(is_valid, "`alluvium verify` rejects the recovered store: {summary:?}");
            Ok(fs::remove_dir_all(&dir[0])?)
        })
    }

    fn apply(&mut self, event: Event, counts: &mut Counts) -> Result<()> {
        match event {
            Event::Opening
            | Event::Marked(_)
            | Event::Quarantined(_)
            | Event::Transferred(..)
            | Event::Appended(..) => {}
            Event::Recovered(found) => self.check(&found, counts)?,
            Event::Wrote(kind, write) => {
                let model = &mut self.models[kind as usize];
                if let (Outcome::Acknowledged { end }, Durability::Synced) =
                    (write.outcome, self.durability)
                {
                    model.promise(Promises { durable_end: end, deleted_end: 0 });
                }
                model.record(write);
            }
            Event::Promised(kind, promises) => self.models[kind as usize].promise(promises),
            Event::Failed(message) => bail!(message),
        }
        Ok(())
    }

    fn check(&mut self, found: &[Recovered], counts: &mut Counts) -> Result<()> {
        self.is_created = true;
        for (model, found) in self.models.iter_mut().zip(found) {
            counts.resumed += u64::from(found.has_resumed);
            model.check(found, counts).with_context(|| format!("log {}", model.kind.name()))?;
        }
        Ok(())
    }
}

/// Returns the command that starts the child process.
pub(super) fn command(
    dir: &Path,
    durability: Durability,
    create: bool,
    seed: u64,
) -> Result<Command> {
    let mut command = workspace::command(env::current_exe()?);
    command.args(["power-cut", "--seed", &seed.to_string(), "--write-in"]).arg(dir);
    command.args((durability == Durability::Buffered).then_some("--buffered"));
    command.args(create.then_some("--create"));
    Ok(command)
}

/// Cuts the power `delay` after the given number of events, kills the child and returns them all.
pub(super) fn cut_after(
    disk: &Disk,
    mut command: Command,
    event_count: usize,
    delay: Duration,
) -> Result<Vec<Event>> {
    let (mut child, stdout) = Process::piped(&mut command)?;
    let (trigger, triggered) = mpsc::channel();
    thread::scope(|scope| {
        let reader = scope.spawn(move || read_events(stdout, event_count, &trigger));
        if triggered.recv().is_ok() {
            thread::sleep(delay);
        }
        let early_exit = child.try_wait();
        let cut = disk.cut_power();
        let status = child.kill()?;
        let events = reader.join().expect("no panic")?;
        cut?;
        let signals = [Signal::KILL, Signal::BUS].map(|signal| Some(signal.as_raw()));
        let is_expected =
            early_exit?.is_none() && (status.success() || signals.contains(&status.signal()));
        let has_failed = events.iter().any(|event| matches!(event, Event::Failed(_)));
        ensure!(is_expected || has_failed, "the child process ended unexpectedly ({status})");
        Ok(events)
    })
}

fn read_events(
    mut stdout: impl BufRead,
    event_count: usize,
    trigger: &Sender<()>,
) -> Result<Vec<Event>> {
    let (mut events, mut line) = (Vec::new(), String::new());
    // The kill can truncate the last line.
    while stdout.read_line(&mut line)? > 0 && line.ends_with('\n') {
        let event = serde_json::from_str(&line).context("the child printed an invalid event")?;
        if events.len() + 1 == event_count || matches!(event, Event::Failed(_)) {
            trigger.send(())?;
        }
        events.push(event);
        line.clear();
    }
    Ok(events)
}
