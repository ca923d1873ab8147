//! `clients --soak`: runs 50 clients with random kills and topic churn, then checks that no
//! acknowledged record is lost and that memory is bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fastrand::Rng;
use fs_err as fs;
use xtask::workspace;
use xtask_rig::broker::Broker;
use xtask_rig::process::Process;
use xtask_rig::procfs::resident_kib;

use super::install::Installed;

const WRITERS: usize = 36;
const READERS: usize = 10;
const CHURNERS: usize = 4;
const TOPICS: usize = 6;
/// Number of memory samples.
const SAMPLES: u64 = 12;
/// Maximum ratio of the last quarter's memory to the third quarter's.
const GROWTH: f64 = 1.1;
/// Absolute tolerance on top of that ratio.
const SLACK_KIB: f64 = 512.0;

/// Runs the soak test for `seconds`.
///
/// # Errors
///
/// Fails if a record is missing, memory grows, or the broker does not stop cleanly.
pub(super) fn run(seconds: u64) -> Result<()> {
    let scratch = workspace::scratch().join("clients-soak");
    workspace::empty_dir(&scratch)?;
    let go = &Installed::franz_go()?;
    let data = scratch.join("data");
    let server = super::start_broker(&Broker::build()?, &data, &scratch)?;
    let mut soak = Soak { go, scratch, bootstrap: server.bootstrap(), started: 0 };
    let memory_kib = soak.run(&server, Duration::from_secs(seconds))?;
    let acknowledged = soak.check()?;
    let series: Vec<_> = memory_kib.iter().map(|kib| format!("{:.1}", kib / 1024.0)).collect();
    println!(
        "{acknowledged} acknowledged records verified, {} clients started, {} topics deleted; \
         resident memory in MiB, every {} s: {}",
        soak.started,
        soak.deleted()?,
        seconds / SAMPLES,
        series.join(" ")
    );
    check_bounded(&memory_kib)?;
    server.stop_cleanly(&data)
}

/// Compares the mean memory of the last two quarters. The first half is warmup.
fn check_bounded(memory_kib: &[f64]) -> Result<()> {
    let (_warm_up, rest) = memory_kib.split_at(memory_kib.len() / 2);
    let (third, last) = rest.split_at(rest.len() / 2);
    ensure!(!third.is_empty(), "too few samples of memory");
    let (third, last) = (mean(third), mean(last));
    let bound = third * GROWTH + SLACK_KIB;
    ensure!(last <= bound, "memory grows from {third:.0} KiB to {last:.0}, beyond {bound:.0}");
    Ok(())
}

fn mean(values: &[f64]) -> f64 {
    let count = u32::try_from(values.len()).unwrap_or(u32::MAX);
    values.iter().sum::<f64>() / f64::from(count)
}

struct Soak<'a> {
    go: &'a Installed,
    scratch: PathBuf,
    bootstrap: String,
    started: usize,
}

impl Soak<'_> {
    /// Returns the resident memory of the broker over time.
    fn run(&mut self, server: &Broker, lasts: Duration) -> Result<Vec<f64>> {
        let mut running = Vec::new();
        for slot in 0..WRITERS + READERS + CHURNERS {
            running.push(self.start(slot)?);
        }
        let (began, mut memory_kib, mut rng) = (Instant::now(), Vec::new(), Rng::with_seed(7));
        while began.elapsed() < lasts {
            thread::sleep(Duration::from_millis(100));
            let slot = rng.usize(..running.len());
            running[slot].kill()?;
            running[slot] = self.start(slot)?;
            let samples = u32::try_from(memory_kib.len())? + 1;
            if began.elapsed() * u32::try_from(SAMPLES)? >= lasts * samples {
                memory_kib.push(resident_kib(server.pid())?);
            }
        }
        drop(running);
        memory_kib.push(resident_kib(server.pid())?);
        Ok(memory_kib)
    }

    /// Starts a uniquely named client in a slot.
    fn start(&mut self, slot: usize) -> Result<Process> {
        self.started += 1;
        let name = format!("c{}", self.started);
        let topic = format!("soak-{}", slot % TOPICS);
        let notes = self.scratch.join(format!("{topic}.{name}.acks")).display().to_string();
        // The slot's next client deletes any topic that a killed client leaves.
        let churned = format!("churn-{slot}");
        let deleted = self.scratch.join(format!("{name}.deleted")).display().to_string();
        let args: Vec<&str> = match slot {
            ..WRITERS => vec![&self.bootstrap, "stream", &topic, &name, &notes],
            slot if slot < WRITERS + READERS => vec![&self.bootstrap, "follow", &topic],
            _ => vec![&self.bootstrap, "churn", &churned, &deleted],
        };
        Process::spawn(self.go.program(&args).stdout(Stdio::null()).stderr(Stdio::null()))
    }

    /// Checks that the topics contain every acknowledged record, and returns the count.
    fn check(&self) -> Result<usize> {
        let mut noted: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
        for path in workspace::entries(&self.scratch)? {
            let name = workspace::name(&path);
            if let (Some((topic, _)), true) =
                (name.split_once('.'), workspace::has_extension(&path, &["acks"]))
            {
                noted.entry(topic.to_owned()).or_default().push(path);
            }
        }
        let mut count = 0;
        for (topic, paths) in noted {
            let out = workspace::output(&mut self.go.command(&[&self.bootstrap, "dump", &topic]))?;
            let out = String::from_utf8_lossy(&out);
            let held: BTreeSet<_> = out.lines().collect();
            for path in paths {
                let notes = fs::read_to_string(&path)?;
                // A killed client may have written half of its last line.
                let whole = notes.rsplit_once('\n').map_or("", |(whole, _)| whole);
                for value in whole.lines() {
                    ensure!(held.contains(value), "{value} of {topic} is lost");
                    count += 1;
                }
            }
        }
        ensure!(count > 0, "nothing was acknowledged");
        Ok(count)
    }

    /// Returns the number of acknowledged topic deletions.
    fn deleted(&self) -> Result<usize> {
        let mut count = 0;
        for path in workspace::entries(&self.scratch)? {
            if workspace::has_extension(&path, &["deleted"]) {
                count += fs::read_to_string(&path)?.lines().count();
            }
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_bounded(samples: impl IntoIterator<Item = f64>) -> bool {
        let kib: Vec<_> = samples.into_iter().map(|mib| mib * 1024.0).collect();
        check_bounded(&kib).is_ok()
    }

    #[test]
    fn steady_leak_is_detected() {
        let leak = |mib_a_sample: f64| (0..13).map(move |at| 11.0 + mib_a_sample * f64::from(at));
        assert!(!is_bounded(leak(1.0)));
        assert!(!is_bounded(leak(50.0)));
    }

    #[test]
    fn memory_that_stays_is_bounded() {
        assert!(is_bounded((0..13).map(|at| 13.0 + 0.2 * f64::from(at % 3))));
    }

    #[test]
    fn growth_during_warmup_is_ignored() {
        assert!(is_bounded((0..13).map(|at| f64::from(11 * (1 + at.min(6))))));
        assert!(!is_bounded((0..13).map(|at| if at < 10 { 13.0 } else { 20.0 })));
    }

    #[test]
    fn too_few_samples_prove_nothing() {
        assert!(!is_bounded([]));
        assert!(!is_bounded([11.0, 11.0]));
    }
}
