//! Synced appends compared with other crates, on the scratch disk and on loop devices.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask::workspace;

use super::contest::Contest;
use super::outcome::Quartiles;
use super::pair::{Bench, Outcome};
use super::results::{Results, RunWith};

/// Each name is `durable-[atomic-]SHAPE-CRATE`, optionally followed by a file system.
const BENCHES: &[(&str, RunWith<Rig>)] = &[
    ("durable-small-okaywal", compare),
    ("durable-large-okaywal", compare),
    ("durable-writers-okaywal", compare),
    ("durable-logs-okaywal", compare),
    ("durable-tasks-okaywal", compare),
    ("durable-spread-okaywal", compare),
    ("durable-small-fjall", compare),
    ("durable-large-fjall", compare),
    ("durable-writers-fjall", compare),
    ("durable-logs-fjall", compare),
    ("durable-tasks-fjall", compare),
    ("durable-spread-fjall", compare),
    ("durable-atomic-small-sqlite", compare),
    ("durable-atomic-writers-sqlite", compare),
    ("durable-atomic-tasks-sqlite", compare),
    ("durable-small-okaywal-ext4", compare),
    ("durable-large-okaywal-ext4", compare),
    ("durable-writers-okaywal-ext4", compare),
    ("durable-logs-okaywal-ext4", compare),
    ("durable-tasks-okaywal-ext4", compare),
    ("durable-small-fjall-ext4", compare),
    ("durable-small-okaywal-xfs", compare),
    ("durable-large-okaywal-xfs", compare),
    ("durable-writers-okaywal-xfs", compare),
    ("durable-logs-okaywal-xfs", compare),
    ("durable-tasks-okaywal-xfs", compare),
    ("durable-small-fjall-xfs", compare),
];

/// The figures that a turn prints after its time, for Alluvium and for the other crate.
const DETAILS: [[(&str, &str); 2]; 4] = [
    [("p99", "us p99"), ("peer_p99", "for the crate")],
    [("flushes", "syncs"), ("peer_flushes", "for the crate")],
    [("bytes", "bytes written"), ("peer_bytes", "for the crate")],
    [("threads", "threads"), ("peer_threads", "for the crate")],
];

const IMAGE_MIB: usize = 1024;

pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    results.measure_with(|| Rig::build(bench), BENCHES)
}

/// The run's settings, and the `xtask/peers` executable that takes the turns.
pub(super) struct Rig {
    pub(super) bench: Bench,
    pub(super) binary: PathBuf,
}

impl Rig {
    pub(super) fn build(bench: &Bench) -> Result<Self> {
        Ok(Self { bench: bench.clone(), binary: super::build_tool("peers", "release")? })
    }
}

fn compare(rig: &mut Rig, name: &'static str) -> Result<Outcome> {
    let work = if name.starts_with("durable-atomic") { "durable-atomic" } else { "durable" };
    let mut parts = name[work.len()..].split('-').skip(1);
    let (shape, peer) = parts.next().zip(parts.next()).context("malformed name")?;
    let home = tempfile::tempdir_in(workspace::scratch())?;
    let image = parts.next().map(|file_system| format(home.path(), file_system)).transpose()?;
    let target = match shape {
        "small" | "large" => 1.0,
        _ if peer == "sqlite" => 4.0,
        "writers" | "logs" => 1.2,
        _ => 7.0,
    };
    let mut details = [Vec::new(), Vec::new(), Vec::new()];
    let mut contest = Contest::rate(&rig.bench, name, 1e-3, "k/s").rounds(0, 3).target(target);
    // These rows are close to their limit, so they need more rounds.
    if matches!((shape, peer), ("small" | "large", "okaywal")) {
        contest = contest.rounds(0, 7).with_limit();
    }
    let mut outcome = contest.run(|turn| {
        let mut command = workspace::command(&rig.binary);
        if let Some(image) = &image {
            // The mount ends with the turn's own namespace.
            let script = r#"mount -o loop "$0" "$5" && exec "$@""#;
            command = workspace::command("unshare");
            command.args(["--mount", "sh", "-c", script]).arg(image).arg(&rig.binary);
        }
        command.args([&format!("{work}-{shape}"), turn.side(peer), "none"]).arg(home.path());
        let text = String::from_utf8(workspace::output(&mut command)?)?;
        let figures = text.split_whitespace().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        details[turn as usize].push(figures.clone());
        figures.first().copied().context("the turn printed nothing")
    })?;
    let has_threads = matches!(shape, "tasks" | "spread");
    for (index, labels) in DETAILS.iter().enumerate().take(3 + usize::from(has_threads)) {
        for (label, turns) in labels.iter().zip(&details) {
            let figures = turns.iter().map(|figures| figures[index + 1]).collect();
            outcome = outcome.count(*label, Quartiles::of(figures).median);
        }
    }
    Ok(outcome)
}

/// Creates a file system image whose blocks are all written, as those of a disk are.
fn format(dir: &Path, file_system: &str) -> Result<PathBuf> {
    let image = dir.join("image");
    let (mut file, zeros) = (std::fs::File::create_new(&image)?, vec![0; 1 << 20]);
    (0..IMAGE_MIB).try_for_each(|_| file.write_all(&zeros))?;
    file.sync_all()?;
    let no_discard: &[&str] =
        if file_system == "xfs" { &["-K"] } else { &["-E", "nodiscard,lazy_itable_init=0"] };
    let mut mkfs = workspace::command(format!("mkfs.{file_system}"));
    workspace::run(mkfs.arg("-q").args(no_discard).arg(&image))?;
    Ok(image)
}
