//! Comparison with other Rust crates. Each turn is one run of the program in `xtask/peers`.

use anyhow::Result;
use xtask::workspace;

use super::batches::codec_of;
use super::contest::{Contest, Turn};
use super::durable::Rig;
use super::pair::{Bench, Outcome};
use super::results::{Results, RunWith};

const BENCHES: &[(&str, RunWith<Rig>)] = &[
    ("peer-build-none", build),
    ("peer-build-lz4", build),
    ("peer-build-snappy", build),
    ("peer-build-zstd", build),
    ("peer-build-gzip", build),
    ("peer-decode-none", decode),
    ("peer-decode-lz4", decode),
    ("peer-decode-snappy", decode),
    ("peer-decode-zstd", decode),
    ("peer-decode-gzip", decode),
    ("peer-buffered-commitlog", log),
    ("peer-buffered-raft-engine", log),
    ("durable-synced-commitlog", log),
    ("durable-synced-raft-engine", log),
    ("durable-concurrent-raft-engine", log),
    ("peer-scan-commitlog", log),
    ("peer-scan-raft-engine", log),
];

/// Runs the selected comparisons.
pub(super) fn run(bench: &Bench, results: &mut Results<'_>) -> Result<()> {
    results.measure_with(|| Rig::build(bench), BENCHES)
}

impl Rig {
    fn contest(&self, name: &'static str) -> Contest {
        Contest::rate(&self.bench, name, 1.0, "MiB/s").rounds(0, 9).target(1.0)
    }

    /// Returns the seconds per MiB of one turn.
    fn take(&self, turn: Turn, work: &str, peer: &str, codec: &str) -> Result<f64> {
        let mut command = workspace::command(&self.binary);
        command.args([work, turn.side(peer), codec]).arg(workspace::scratch());
        Ok(String::from_utf8(workspace::output(&mut command)?)?.trim().parse()?)
    }
}

fn build(rig: &mut Rig, name: &'static str) -> Result<Outcome> {
    let codec = codec_of(name).name();
    let contest = rig.contest(name).target(if codec == "none" { 1.3 } else { 1.0 });
    contest.with_limit().run(|turn| rig.take(turn, "build", "kafka-protocol", codec))
}

fn decode(rig: &mut Rig, name: &'static str) -> Result<Outcome> {
    let codec = codec_of(name).name();
    rig.contest(name).run(|turn| rig.take(turn, "decode", "kafka-protocol", codec))
}

/// Runs the benchmark `peer-WORK-CRATE` or `durable-WORK-CRATE`.
fn log(rig: &mut Rig, name: &'static str) -> Result<Outcome> {
    let (work, peer) =
        name.split_once('-').and_then(|(_, rest)| rest.split_once('-')).unwrap_or_default();
    let contest = match name {
        "peer-buffered-commitlog" => rig.contest(name).target(1.1).with_limit(),
        _ => rig.contest(name),
    };
    contest.run(|turn| rig.take(turn, work, peer, "none"))
}
