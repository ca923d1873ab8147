//! Selects benchmarks, and prints and saves each result as soon as it is measured.

use std::fs::{self, File};
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use xtask::{flags, workspace};
use xtask_rig::{kafka, procfs};

use super::outcome::Outcome;
use super::summary;

/// The results of one run.
pub(super) struct Results<'a> {
    flags: &'a flags::Bench,
    /// The exact names that `--published` selects.
    published: Option<Vec<String>>,
    /// Created on the first result, so that a mistyped `--only` leaves an existing file intact.
    file: Option<File>,
    /// The heading to print before the next selected benchmark.
    heading: Option<&'static str>,
    start: Instant,
    outcomes: Vec<Outcome>,
    failed: Vec<&'static str>,
}

impl<'a> Results<'a> {
    /// Starts a run and prints the table header.
    pub(super) fn create(flags: &'a flags::Bench, published: Option<Vec<String>>) -> Result<Self> {
        fs::create_dir_all(workspace::scratch())?;
        if !flags.json {
            println!("{}", Outcome::HEAD);
        }
        Ok(Self {
            flags,
            published,
            file: None,
            heading: None,
            start: Instant::now(),
            outcomes: Vec::new(),
            failed: Vec::new(),
        })
    }

    /// Starts a group of rows. A group without a selected benchmark prints nothing.
    pub(super) fn heading(&mut self, title: &'static str) {
        self.heading = (!self.flags.json).then_some(title);
    }

    /// Runs a benchmark if it is selected. A failure is recorded and does not stop the run.
    pub(super) fn measure(
        &mut self,
        name: &'static str,
        run: impl FnOnce() -> Result<Outcome>,
    ) -> Result<()> {
        let only = self.flags.only.as_deref().unwrap_or_default();
        let is_listed = self.published.as_ref().is_none_or(|all| all.iter().any(|it| it == name));
        if !is_listed || !only.split(',').any(|it| name.contains(it)) {
            return Ok(());
        }
        if let Some(title) = self.heading.take() {
            println!("\n== {title}");
        }
        let start = Instant::now();
        let result = catch_unwind(AssertUnwindSafe(run));
        let mut row: Value = match result.unwrap_or_else(|_| Err(anyhow!("panicked"))) {
            Ok(outcome) => {
                println!("{}", if self.flags.json { outcome.json() } else { outcome.line() });
                let row = serde_json::from_str(&outcome.json())?;
                self.outcomes.push(outcome);
                row
            }
            Err(error) => {
                eprintln!("{name} failed: {error:#}");
                self.failed.push(name);
                json!({ "bench": name, "error": format!("{error:#}") })
            }
        };
        row["elapsed_s"] = start.elapsed().as_secs().into();
        let file = self.file.take().map_or_else(|| self.create_file(), Ok)?;
        writeln!(self.file.insert(file), "{row}").context("cannot save a result")
    }

    /// Creates the JSON Lines file. Its first line describes the machine.
    fn create_file(&self) -> Result<File> {
        let default = || workspace::scratch().join("bench.jsonl");
        let path = self.flags.out.clone().unwrap_or_else(default);
        let mut file =
            File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        writeln!(file, "{}", json!({ "machine": machine(), "smoke": self.flags.smoke }))?;
        Ok(file)
    }

    /// Runs benchmarks that share a harness, which starts on first use and again after a failure.
    pub(super) fn measure_with<H>(
        &mut self,
        start: impl Fn() -> Result<H>,
        benches: &[(&'static str, RunWith<H>)],
    ) -> Result<()> {
        let mut shared = None;
        for (name, run) in benches {
            self.measure(name, || {
                let mut harness = shared.take().map_or_else(&start, Ok)?;
                let outcome = run(&mut harness, name)?;
                shared = Some(harness);
                Ok(outcome)
            })?;
        }
        Ok(())
    }

    /// Prints the summary. Fails if a benchmark failed or, with `--strict`, missed its target.
    pub(super) fn finish(self) -> Result<()> {
        ensure!(
            self.file.is_some(),
            "`--only` matches no benchmark; add `--all` to include the comparisons"
        );
        if !self.flags.json
            && let Some(table) = summary::table(&self.outcomes, &self.failed)
        {
            let seconds = self.start.elapsed().as_secs();
            print!("\n== summary, after {seconds} s; a speed above 1 beats the baseline\n{table}");
        }
        let missed = self.outcomes.iter().filter(|it| !it.reached()).count();
        ensure!(self.failed.is_empty(), "failed benchmarks: {}", self.failed.join(", "));
        ensure!(missed == 0 || !self.flags.strict, "{missed} targets missed");
        Ok(())
    }
}

/// A benchmark that needs a harness.
pub(super) type RunWith<H> = fn(&mut H, &'static str) -> Result<Outcome>;

fn machine() -> String {
    let field = |name| procfs::field("cpuinfo", name).unwrap_or_else(|_| "unknown".into());
    let version = |program: &str, flag: &str| {
        let out = workspace::output(workspace::command(program).arg(flag)).unwrap_or_default();
        String::from_utf8_lossy(&out).split([' ', '-', '\n']).take(2).collect::<Vec<_>>().join(" ")
    };
    format!(
        "{} cores of {} (family {}, model {}, {} AVX-512), {} GiB, {}, {}, {}, Kafka {}",
        std::thread::available_parallelism().map_or(1, usize::from),
        field("model name"),
        field("cpu family"),
        field("model"),
        if field("flags").contains("avx512f") { "with" } else { "no" },
        procfs::number("meminfo", "MemTotal").unwrap_or(0).div_ceil(1 << 20),
        version("uname", "-sr"),
        version("rustc", "--version"),
        version("java", "--version"),
        kafka::VERSION,
    )
}
