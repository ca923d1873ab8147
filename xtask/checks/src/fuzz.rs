//! `fuzz`: runs the targets in `xtask/fuzz` with libFuzzer and the address sanitizer.
//!
//! `cargo fuzz run TARGET --fuzz-dir xtask/fuzz` also works. This task passes the same compiler
//! flags itself, so cargo-fuzz need not be installed.

mod budget;
mod seeds;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use xtask::{flags, workspace};

use crate::golden::pack::{pack, unpack};

/// The total duration of a smoke test.
const SMOKE: Duration = Duration::from_mins(1);

/// The host target. Naming it keeps the sanitizer out of build scripts.
const TRIPLE: &str = "x86_64-unknown-linux-gnu";

/// The flags that cargo-fuzz passes to rustc.
const RUSTFLAGS: &str = "-Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares \
    -Cllvm-args=-simplifycfg-branch-fold-threshold=0 \
    -Zsanitizer=address --cfg fuzzing -Ccodegen-units=1";

/// Runs the selected targets. A failing input is saved in a file that the error names.
pub(crate) fn run(flags: &flags::Fuzz) -> Result<()> {
    if let Some(reason) = xtask::tools::missing_for_fuzzing() {
        bail!("{reason}");
    }
    let is_long = flags.minutes.is_some() || flags.budget.is_some() || flags.target.is_some();
    ensure!(!(flags.smoke && is_long), "--smoke runs all targets, for a minute");
    ensure!(flags.minutes.is_none() || flags.budget.is_none(), "`--minutes` excludes `--budget`");
    let every = targets()?;
    let chosen = match &flags.target {
        Some(name) => {
            ensure!(
                every.contains(name),
                "unknown target `{name}`; available: {}",
                every.join(", ")
            );
            vec![name.clone()]
        }
        None => every,
    };
    let fuzzer = Fuzzer::ready(&chosen, if is_long { "release" } else { "smoke" })?;
    if flags.build_only {
        return Ok(());
    }
    let workers = u32::try_from(thread::available_parallelism()?.get())?;
    let shares = match flags.minutes {
        Some(minutes) => chosen.iter().map(|it| (&**it, Duration::from_mins(minutes))).collect(),
        None => budget::divide(&chosen, flags.budget.map_or(SMOKE, Duration::from_secs), workers),
    };
    let start = Instant::now();
    let inputs = fuzzer.run_all(&shares, workers, flags.seed.unwrap_or(1))?;
    if flags.keep {
        chosen.iter().try_for_each(|target| fuzzer.minimise(target))?;
        pack(&fuzzer.corpus(), &packed())?;
    }
    let (count, seconds) = (chosen.len(), start.elapsed().as_secs_f64());
    println!("fuzz: {inputs} inputs to {count} targets in {seconds:.0} s, none failed");
    Ok(())
}

/// Returns the target names.
fn targets() -> Result<Vec<String>> {
    let files = workspace::entries(&home().join("fuzz_targets"))?;
    Ok(files.iter().map(|path| workspace::name(path).replace(".rs", "")).collect())
}

/// Returns the directory of the fuzz crate.
fn home() -> PathBuf {
    workspace::root().join("xtask/fuzz")
}

/// Returns the path of the committed corpus.
fn packed() -> PathBuf {
    home().join("corpus.tar.zst")
}

/// The built targets and their corpus.
#[derive(Debug)]
struct Fuzzer {
    work: PathBuf,
    programs: PathBuf,
}

impl Fuzzer {
    fn ready(targets: &[String], profile: &str) -> Result<Self> {
        let work = workspace::scratch().join("fuzz");
        let build = workspace::target().join("fuzz");
        let mut cargo = workspace::cargo();
        // The sanitizer flag is unstable, so it must be unlocked on the stable toolchain.
        cargo
            .env("RUSTC_BOOTSTRAP", "1")
            .env("RUSTFLAGS", RUSTFLAGS)
            .env("CARGO_TARGET_DIR", &build);
        cargo.env_remove("CARGO_ENCODED_RUSTFLAGS");
        cargo
            .args(["build", "--profile", profile, "--quiet", "--manifest-path"])
            .arg(home().join("Cargo.toml"));
        cargo.args(["--target", TRIPLE]);
        cargo.args(targets.iter().flat_map(|target| ["--bin", target]));
        workspace::run(&mut cargo)?;
        let fuzzer = Self { work, programs: build.join(TRIPLE).join(profile) };
        fuzzer.fill_corpus()?;
        Ok(fuzzer)
    }

    /// Adds the committed corpus and the seeds from golden files to the inputs of earlier runs.
    fn fill_corpus(&self) -> Result<()> {
        let corpus = self.corpus();
        if packed().is_file() {
            let kept = self.work.join("kept");
            unpack(&packed(), &kept)?;
            for folder in workspace::entries(&kept)? {
                for path in workspace::entries(&folder)? {
                    let to = corpus.join(workspace::name(&folder)).join(workspace::name(&path));
                    copy(&path, &to)?;
                }
            }
        }
        seeds::put(&corpus)
    }

    fn corpus(&self) -> PathBuf {
        self.work.join("corpus")
    }

    /// Runs each target for its duration, `workers` at a time, and returns the number of
    /// executions. A failure does not stop the other targets, so one run reports every fault.
    fn run_all(&self, shares: &[(&str, Duration)], workers: u32, seed: u64) -> Result<u64> {
        let queue = Mutex::new(shares.iter());
        let next = || queue.lock().expect("taking a target does not panic").next();
        let work = || -> Vec<_> {
            std::iter::from_fn(next).map(|(target, time)| self.run(target, *time, seed)).collect()
        };
        let results: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
            threads.into_iter().flat_map(|it| it.join().expect("a worker only waits")).collect()
        });
        let errors = results.iter().filter_map(|it| it.as_ref().err());
        let failures: Vec<_> = errors.map(|error| format!("{error:#}")).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
        Ok(results.into_iter().flatten().sum())
    }

    /// Runs one target and returns the number of executions.
    fn run(&self, target: &str, time: Duration, seed: u64) -> Result<u64> {
        let (corpus, found) = (self.corpus().join(target), self.work.join("failing").join(target));
        for dir in [&corpus, &found] {
            fs::create_dir_all(dir)?;
        }
        let mut program = self.program(target);
        program.arg(format!("-max_total_time={}", time.as_secs().max(1)));
        program.arg(format!("-seed={}", u32::try_from(seed).unwrap_or(u32::MAX)));
        program.arg(format!("-artifact_prefix={}/", found.display()));
        program.args(["-timeout=20", "-rss_limit_mb=2048", "-print_final_stats=1"]);
        program.args(lengths(target)).arg(&corpus);
        let out = program.output().with_context(|| format!("cannot start {target}"))?;
        let said = String::from_utf8_lossy(&out.stderr);
        if !out.status.success() {
            let tail: Vec<_> = said.lines().rev().take(40).collect();
            let tail: Vec<_> = tail.into_iter().rev().collect();
            bail!("{target} failed, the input is in {}:\n{}", found.display(), tail.join("\n"));
        }
        let inputs = stat(&said, "number_of_executed_units")
            .context("libFuzzer printed no execution count")?;
        println!("  {target:<18} {inputs:>9} inputs in {:>4} s", time.as_secs().max(1));
        Ok(inputs)
    }

    /// Reduces a target's corpus to the inputs that add coverage.
    fn minimise(&self, target: &str) -> Result<()> {
        let (corpus, small) = (self.corpus().join(target), self.work.join("small").join(target));
        workspace::empty_dir(&small)?;
        let mut program = self.program(target);
        program.arg("-merge=1").args(lengths(target)).arg(&small).arg(&corpus);
        let out = program.output().with_context(|| format!("cannot start {target}"))?;
        ensure!(out.status.success(), "cannot merge the corpus of {target}");
        workspace::empty_dir(&corpus)?;
        for path in workspace::entries(&small)? {
            copy(&path, &corpus.join(workspace::name(&path)))?;
        }
        Ok(())
    }

    fn program(&self, target: &str) -> Command {
        let mut program = workspace::command(self.programs.join(target));
        // Leak detection costs a second per run and finds little in safe Rust.
        program.env("ASAN_OPTIONS", "detect_leaks=0");
        program
    }
}

/// Returns the input length options. File inputs grow gradually. Operation lists start long,
/// because short ones find little, and skip the costly search for rare features.
fn lengths(target: &str) -> &'static [&'static str] {
    match target {
        "log" => &["-max_len=512", "-len_control=0", "-entropic=0"],
        "loader" | "index_rebuild" | "builder" => &["-max_len=4096", "-len_control=0"],
        _ => &["-max_len=16384"],
    }
}

fn stat(said: &str, name: &str) -> Option<u64> {
    let line = said.lines().find(|line| line.contains(name))?;
    line.rsplit(' ').next()?.parse().ok()
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::copy(from, to)?;
    Ok(())
}
