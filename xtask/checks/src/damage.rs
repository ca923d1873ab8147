//! `damage`: applies each single fault to the files of small directories. Every read and lookup
//! must give the right answer or an error, before and after retention and compaction.

mod answers;
mod broker;
mod history;
mod hosts;
mod image;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use xtask::flags;

use self::answers::Answers;
use self::history::Model;
use self::hosts::Host;
use self::image::{Fault, Image};

const THREADS: usize = 2;
/// A broker's start costs about as much as this many opens of a log.
const BROKER_COST: usize = 10;

/// How the process that wrote a directory has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shutdown {
    Closed,
    Killed,
}

pub(crate) fn run(flags: &flags::Damage) -> Result<()> {
    let (seed, started) = (flags.seed.unwrap_or(1), Instant::now());
    let (mut rng, mut wrong, mut count) = (Rng::with_seed(seed), 0, 0);
    for name in flags.only.as_deref().unwrap_or("log,manager,store,broker").split(',') {
        let host = Host::named(name, flags.broker.as_deref())?;
        for shutdown in [Shutdown::Closed, Shutdown::Killed] {
            let sweep = Sweep::new(&host, shutdown).context(format!("{name}, {shutdown:?}"))?;
            let mut faults = sweep.image.faults(&mut rng);
            let is_selected = |it: &str| flags.file.as_ref().is_none_or(|part| it.contains(part));
            faults.retain(|it| is_selected(&it.path.to_string_lossy()));
            rng.shuffle(&mut faults);
            let cost = if matches!(host, Host::Broker(_)) { BROKER_COST } else { 1 };
            faults.truncate(flags.count.map_or(usize::MAX, |it| it.div_ceil(cost)));
            let failures = sweep.all(&faults)?;
            println!("{name}, {shutdown:?}: {} faults, {} wrong", faults.len(), failures.len());
            report(&failures);
            (wrong, count) = (wrong + failures.len(), count + faults.len());
        }
    }
    ensure!(wrong == 0, "{wrong} of {count} faults give a wrong answer; seed {seed}");
    println!(
        "damage: {count} faults in {:.0?} give no wrong answer; seed {seed}",
        started.elapsed()
    );
    Ok(())
}

/// One directory, and the answers that it gives without a fault.
struct Sweep<'a> {
    host: &'a Host,
    image: Image,
    model: Model,
    right: Answers,
}

impl<'a> Sweep<'a> {
    fn new(host: &'a Host, shutdown: Shutdown) -> Result<Self> {
        let (image, model) = host.write(shutdown)?;
        let right = host.ask(image.write(None)?.path(), &model, 0)?;
        model.check(&right)?;
        Ok(Self { host, image, model, right })
    }

    /// Returns the faults that change an answer, each with the first such answer.
    fn all<'f>(&self, faults: &'f [Fault]) -> Result<Vec<(&'f Fault, String)>> {
        let share = |first| -> Result<Vec<_>> {
            let own = faults.iter().enumerate().skip(first).step_by(THREADS);
            own.filter_map(|(turn, it)| Some(self.one(it, turn).transpose()?.map(|why| (it, why))))
                .collect()
        };
        std::thread::scope(|scope| {
            let threads: [_; THREADS] = std::array::from_fn(|it| scope.spawn(move || share(it)));
            let shares =
                threads.into_iter().map(|it| it.join().ok().context("a read has panicked")?);
            Ok(shares.collect::<Result<Vec<_>>>()?.concat())
        })
    }

    fn one(&self, fault: &Fault, turn: usize) -> Result<Option<String>> {
        let dir = self.image.write(Some(fault))?;
        // A refusal to open is an error for every question.
        let found = self.host.ask(dir.path(), &self.model, turn).unwrap_or_default();
        // Compaction leaves gaps, so a batch that has moved within one contradicts nothing.
        let has_moved =
            fault.path.to_string_lossy().contains("table") && self.image.is_in_base_offset(fault);
        let differs = |(question, answer): (&String, &Option<String>)| {
            let (answer, right) = (answer.as_ref()?, self.right.get(question)?.as_ref()?);
            let is_hidden =
                has_moved && question.starts_with("table") && !question.contains("rows");
            (answer != right && !is_hidden).then(|| format!("{question}: {answer}, not {right}"))
        };
        Ok(found.iter().find_map(differs))
    }
}

/// Prints the number of failures and one example for each file.
fn report(failures: &[(&Fault, String)]) {
    let mut by_file = BTreeMap::<&PathBuf, Vec<_>>::new();
    for (fault, why) in failures {
        by_file.entry(&fault.path).or_default().push((fault.kind, why));
    }
    for (path, found) in by_file {
        let (path, (kind, why)): (&Path, _) = (path, found[0]);
        println!("  {} in {}, such as {kind:?}: {why:.300}", found.len(), path.display());
    }
}
