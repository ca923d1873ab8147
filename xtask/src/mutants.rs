//! `mutants`: runs `cargo-mutants` on the parsing and recovery crates.
//!
//! A full run takes hours. Shard `K/N` takes every Nth mutant starting at K, so even a small shard
//! covers every file. Each mutant runs against the fast integration tests first, and against all
//! tests if it survives. `docs/internals/mutants.md` explains which survivors need no test.

use std::fmt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use xtask::tools::Tool;
use xtask::{flags, workspace};

/// The crates to mutate.
const CRATES: [&str; 4] =
    ["alluvium-sparse-index", "alluvium-record-format", "alluvium-segment", "alluvium-recovery"];

/// The test timeout in seconds: ten times the slowest crate's run on an idle machine.
const TIMEOUT: &str = "60";

/// Stops the test harness at the first failure. The option is unstable and must be unlocked.
const RUNNER: &str = "--cargo-arg=--config=target.'cfg(unix)'.runner=['env','RUSTC_BOOTSTRAP=1']";

/// The default number of cases per property test.
const CASES: &str = "16";

/// Name filters for slow tests that rarely catch a mutant first. The first pass skips them.
const SLOW: [(&str, &[&str]); 3] = [
    ("alluvium-record-format", &["limits::", "truncated::", "levels::", "streaming_copy::"]),
    (
        "alluvium-segment",
        &[
            "a_jvm_and_this_process",
            "any_changed_byte",
            "any_bytes_as",
            "many_segments::",
            "_crash",
        ],
    ),
    ("alluvium-recovery", &["an_overflow", "an_interrupted_replacement"]),
];

/// Runs one shard for the selected crates and prints the counts.
pub(crate) fn run(flags: &flags::Mutants) -> Result<()> {
    if let Some(reason) = Tool::Mutants.missing() {
        bail!("{reason}");
    }
    let shard = flags.shard.as_deref().unwrap_or("0/1");
    let chosen: Vec<&str> = match &flags.package {
        Some(name) => vec![name],
        None => CRATES.to_vec(),
    };
    for package in chosen {
        let out = workspace::scratch().join("mutants").join(package);
        let mut quick = mutants(package);
        quick.args(["--sharding", "round-robin", "--shard", shard]);
        for name in SLOW.iter().filter(|(of, _)| *of == package).flat_map(|(_, names)| *names) {
            quick.args(["--cargo-test-arg=--skip", &format!("--cargo-test-arg={name}")]);
        }
        let mut ends = pass(quick, &out.join("quick"))?;
        if !ends.missed.is_empty() {
            // Only survivors run against all tests, because unit tests double the build time.
            let mut all = mutants(package);
            all.args(["--cargo-arg=--lib", "--baseline=skip"]);
            for name in &ends.missed {
                all.arg("--re").arg(format!("^{}$", escaped(name)));
            }
            // The name filter does not apply to mutants that delete a struct field.
            let asked = std::mem::take(&mut ends.missed);
            let mut last = pass(all, &out.join("all"))?;
            last.keep(&asked);
            ends.caught.extend(last.caught);
            ends.timeout.extend(last.timeout);
            ends.missed = last.missed;
        }
        println!("{package} {shard}: {ends}");
        for survivor in &ends.missed {
            println!("  survived: {survivor}");
        }
    }
    Ok(())
}

/// Returns the command that both passes share.
fn mutants(package: &str) -> Command {
    let mut mutants = workspace::cargo();
    mutants.args(["mutants", "--package", package, "--test-package", package, "--jobs", "1"]);
    mutants.args(["--timeout", TIMEOUT, "--profile", "edit", "--all-features"]);
    // Each doctest is a separate executable, which would add hours.
    mutants.args(["--colors", "never", RUNNER, "--cargo-arg=--test=it", "--cargo-test-arg=--"]);
    mutants.args(["--cargo-test-arg=-Zunstable-options", "--cargo-test-arg=--fail-fast"]);
    // The sources are copied to a new path each time. A fixed target directory reuses dependencies.
    mutants.env("CARGO_TARGET_DIR", workspace::scratch().join("mutants/target"));
    mutants.env("PROPTEST_CASES", CASES).env("PROPTEST_MAX_SHRINK_ITERS", "0");
    mutants
}

/// The mutant names by outcome.
struct Ends {
    caught: Vec<String>,
    timeout: Vec<String>,
    unviable: Vec<String>,
    missed: Vec<String>,
}

impl Ends {
    /// Retains only the named mutants.
    fn keep(&mut self, names: &[String]) {
        let Self { caught, timeout, unviable, missed } = self;
        for end in [caught, timeout, unviable, missed] {
            end.retain(|name| names.contains(name));
        }
    }
}

impl fmt::Display for Ends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { caught, timeout, unviable, missed } = self;
        write!(f, "{} caught, {} endless, ", caught.len(), timeout.len())?;
        write!(f, "{} do not compile, {} survived", unviable.len(), missed.len())
    }
}

fn pass(mut mutants: Command, out: &Path) -> Result<Ends> {
    fs::create_dir_all(out)?;
    mutants.arg("--output").arg(out);
    // Exit code 2 means survivors, and 3 means timeouts.
    let status = mutants.status().context("cannot start cargo mutants")?;
    ensure!(matches!(status.code(), Some(0 | 2 | 3)), "`{}` failed", workspace::shown(&mutants));
    let lines = |end: &str| -> Result<Vec<String>> {
        let path = out.join(format!("mutants.out/{end}.txt"));
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        Ok(text.lines().map(str::to_owned).collect())
    };
    Ok(Ends {
        caught: lines("caught")?,
        timeout: lines("timeout")?,
        unviable: lines("unviable")?,
        missed: lines("missed")?,
    })
}

/// Returns a regular expression that matches `text` literally.
fn escaped(text: &str) -> String {
    let mut pattern = String::new();
    for character in text.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern
}
