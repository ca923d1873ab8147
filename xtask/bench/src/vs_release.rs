//! The store compared with that of release de766fc0, through `xtask/peers/release/main.rs`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask::release::{RELEASES, check_out};
use xtask::workspace;

use super::contest::{Contest, Turn};
use super::pair::{Bench, Outcome};
use super::results::{Results, RunWith};

const BENCHES: &[(&str, RunWith<Builds>)] = &[
    ("durable-release-bulk", rate::<200_000>),
    ("durable-release-buffered", rate::<200_000>),
    ("durable-release-synced", rate::<10_000>),
    ("durable-release-spread", rate::<10_000>),
    ("durable-release-deferred", rate::<200_000>),
    ("durable-release-lookup", rate::<100_000>),
    ("durable-release-create", many_logs),
    ("durable-release-close", many_logs),
    ("durable-release-open", many_logs),
    ("durable-release-idle", idle_logs),
];

const LOGS: u32 = 10_000;

pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    let start = || {
        let program = Program { name: "release", dependency: "store" };
        // The targets refer to the last release without idle logs.
        let (new, old) = (program.build_current()?, program.build_release(3)?);
        let stores = tempfile::tempdir_in(workspace::scratch())?;
        Ok(Builds { bench: bench.clone(), new, old, stores })
    };
    results.measure_with(start, BENCHES)
}

struct Builds {
    bench: Bench,
    new: PathBuf,
    old: PathBuf,
    /// Deleted last, because deleting many files slows down inode allocation on ext4.
    stores: tempfile::TempDir,
}

impl Builds {
    /// Runs the steps on a new store, and returns the seconds of the last.
    fn take(&self, turn: Turn, steps: &[&str], count: u32) -> Result<f64> {
        self.take_all(turn, steps, count)?.pop().context("there is no step")
    }

    fn take_all(&self, turn: Turn, steps: &[&str], count: u32) -> Result<Vec<f64>> {
        let dir = tempfile::tempdir_in(&self.stores)?.keep();
        let count = if self.bench.is_smoke() { count / 100 } else { count };
        // No turn pays for the writes of the previous one.
        workspace::run(workspace::command("sync").arg("--file-system").arg(&dir))?;
        let mut figures = Vec::new();
        for step in steps {
            let mut command =
                workspace::command(if turn == Turn::Ours { &self.new } else { &self.old });
            let output = workspace::output(command.args([step, &*count.to_string()]).arg(&dir))?;
            figures.push(String::from_utf8(output)?.trim().parse()?);
        }
        Ok(figures)
    }
}

fn rate<const RECORDS: u32>(builds: &mut Builds, name: &'static str) -> Result<Outcome> {
    let contest = Contest::rate(&builds.bench, name, f64::from(RECORDS) / 1e3, "k/s");
    contest
        .rounds(0, 7)
        .run(|turn| builds.take(turn, &[&name["durable-release-".len()..]], RECORDS))
}

fn many_logs(builds: &mut Builds, name: &'static str) -> Result<Outcome> {
    let step = &name["durable-release-".len()..];
    let steps = if step == "open" { vec!["create", step] } else { vec![step] };
    let [ours, old] = [Turn::Ours, Turn::Baseline].map(|turn| builds.take(turn, &steps, LOGS));
    Ok(Outcome::costs(name, "s", ours?, old?))
}

/// The open after a kill, and the CPU use before it, when only ten logs were recently active.
fn idle_logs(builds: &mut Builds, name: &'static str) -> Result<Outcome> {
    let [ours, old] =
        [Turn::Ours, Turn::Baseline].map(|turn| builds.take_all(turn, &["idle", "reopen"], LOGS));
    let (ours, old) = (ours?, old?);
    let outcome = Outcome::costs(name, "s", ours[1], old[1]).target(3.0);
    Ok(outcome
        .at_most(("cpu", "% of a core while idle"), ours[0], 0.5)
        .count(("peer_cpu", "for the release"), old[0]))
}

/// The program `xtask/peers/NAME/main.rs`, which depends on one of our crates.
pub(super) struct Program {
    pub(super) name: &'static str,
    /// The crate's directory.
    pub(super) dependency: &'static str,
}

impl Program {
    /// Builds the program against the working tree.
    pub(super) fn build_current(&self) -> Result<PathBuf> {
        self.build("new", workspace::root())
    }

    /// Builds the program against the first release that writes `format`.
    pub(super) fn build_release(&self, format: u8) -> Result<PathBuf> {
        let release = RELEASES.iter().find(|it| it.format == format);
        let commit = release.with_context(|| format!("no release writes format {format}"))?.commit;
        let tree = home().join(commit);
        if !tree.join("Cargo.lock").exists() {
            check_out(commit, &home(), &tree)?;
        }
        self.build("old", &tree)
    }

    fn build(&self, side: &str, tree: &Path) -> Result<PathBuf> {
        let (name, dependency) = (format!("{}-{side}", self.name), self.dependency);
        let manifest = format!(
            "package = {{ name = '{name}', edition = '2024' }}\n\
             bin = [{{ name = '{name}', path = '{}' }}]\n\
             dependencies.alluvium-{dependency}.path = '{}'\n\
             [workspace]\n",
            workspace::root().join("xtask/peers").join(self.name).join("main.rs").display(),
            tree.join(dependency).display()
        );
        let (dir, target) = (home().join(&name), home().join("target"));
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("Cargo.toml"), manifest)?;
        fs::copy(tree.join("Cargo.lock"), dir.join("Cargo.lock"))?;
        let mut cargo = workspace::cargo();
        cargo.args(["build", "--quiet", "--release", "--target-dir"]).arg(&target);
        workspace::run(cargo.arg("--manifest-path").arg(dir.join("Cargo.toml")))?;
        Ok(target.join("release").join(name))
    }
}

fn home() -> PathBuf {
    workspace::target().join("vs-release")
}
