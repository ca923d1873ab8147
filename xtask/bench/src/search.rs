//! Searches with `alluvium dump`, timed as whole processes with a warm page cache.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;

use alluvium_record_format::{BatchBuilder, BatchSettings, Offset};
use alluvium_segment::SegmentConfig;
use anyhow::{Context, Result, anyhow, ensure};
use xtask_rig::kafka::Kafka;
use xtask_rig::procfs;

use super::Run;
use super::batches::encode;
use super::corpus::{Corpus, FIRST_TIMESTAMP};
use super::log_dir::LogDir;
use super::outcome::{Outcome, Quartiles, Target};
use super::pair::Bench;

/// This module's benchmarks.
pub(super) const BENCHES: &[(&str, Run)] = &[
    ("search-key-1GiB", key),
    ("search-offset-range-10x", offset_range),
    ("search-time-range-10x", time_range),
];

/// Holds a command line, one argument per line, that `xtask bench` runs as the CLI. This avoids a
/// second release build.
const CLI_ARGS: &str = "XTASK_BENCH_CLI_ARGS";

/// Runs the CLI and prints its memory use, if a benchmark started this process for that.
pub(super) fn run_as_cli() -> Option<Result<()>> {
    env::var(CLI_ARGS).ok().map(|args| {
        ensure!(alluvium::run(args.lines().map(Into::into)) == ExitCode::SUCCESS, "the CLI failed");
        if let Ok(kib) = procfs::peak_kib("self") {
            eprintln!("VmHWM: {kib}");
        }
        Ok(())
    })
}

/// Baseline: one run of `kafka-dump-log.sh --print-data-log` piped to `grep`.
fn key(bench: &Bench, name: &'static str) -> Result<Outcome> {
    const ROUNDS: usize = 5;
    let dir = LogDir::new("search")?;
    let partition = fill(&dir, "events-0", bench.size(1 << 30))?;
    let key = Corpus::default().batch(0).remove(0).key;
    let (mut rates, mut found, mut peak) = (Vec::new(), 0, None);
    for _ in 0..ROUNDS {
        let start = Instant::now();
        let (records, kib) = dump(&partition, &format!("--key {key}"))?;
        rates.push(bench.size(1024.0) / start.elapsed().as_secs_f64());
        (found, peak) = (records, peak.max(kib));
    }
    ensure!(found > 0, "the search missed {key}");
    let ours = Quartiles::of(rates.clone()).median;
    let kafka = if bench.is_smoke() { Err(anyhow!("smoke run")) } else { Kafka::ready() };
    let outcome = match kafka {
        Ok(kafka) => {
            let start = Instant::now();
            let expected = grep(&kafka, &partition, &key)?;
            let theirs = 1024.0 / start.elapsed().as_secs_f64();
            ensure!(found == expected, "found {found} records, but Kafka has {expected}");
            let speed = Quartiles::of(rates.iter().map(|rate| rate / theirs).collect());
            let noise = Quartiles::of(rates.iter().map(|rate| rate / ours).collect());
            Outcome::new(name, "MiB/s", Target(30.0), ROUNDS)
                .rates(ours, theirs)
                .speed(speed, noise)
        }
        Err(error) => {
            eprintln!("SKIPPED the baseline of {name}: {error:#}");
            Outcome::new(name, "MiB/s", Target::NONE, ROUNDS).rates(ours, 0.0)
        }
    };
    let Some(kib) = peak else {
        eprintln!("SKIPPED the memory limit of {name}: needs /proc");
        return Ok(outcome);
    };
    Ok(outcome.at_most(("peak_rss_mib", "MiB peak RSS"), f64::from(kib) / 1024.0, 64.0))
}

fn offset_range(bench: &Bench, name: &'static str) -> Result<Outcome> {
    range(bench, name, |first| format!("--from-offset {first} --to-offset {}", first + 99))
}

fn time_range(bench: &Bench, name: &'static str) -> Result<Outcome> {
    range(bench, name, |first| {
        let since = FIRST_TIMESTAMP + first;
        format!("--since {since} --until {} --assume-ordered", since + 100)
    })
}

/// Reads 100 records from 500 MiB. Baseline: the same relative position in 50 MiB.
fn range(bench: &Bench, name: &'static str, flags: fn(i64) -> String) -> Result<Outcome> {
    let dir = LogDir::new("search")?;
    let large = fill(&dir, "large-0", bench.size(500 << 20))?;
    let small = fill(&dir, "small-0", bench.size(50 << 20))?;
    let query = |partition: &Path, first| {
        let (records, _) = dump(partition, &flags(bench.size(first)))?;
        ensure!(records == 100, "the range has {records} records");
        Ok(records)
    };
    let (ours, baseline) = (|| query(&large, 400_000), || query(&small, 40_000));
    bench.fewer(10).with_min_rounds(51).pair(name, (1.0, "queries/s"), Target(0.9), ours, baseline)
}

/// Writes one segment of uncompressed 16 KiB batches, repeating 16 MiB of the corpus.
fn fill(dir: &LogDir, partition: &str, bytes: usize) -> Result<PathBuf> {
    let mut corpus = Corpus::default();
    let mut batches: Vec<_> = (0..1024).map(|_| corpus.batch(16 << 10)).collect();
    let mut segment = dir.segment(partition, SegmentConfig::new())?;
    let (mut offset, mut written) = (0, 0);
    for index in (0..batches.len()).cycle() {
        let mut builder = BatchBuilder::new(BatchSettings::new(Offset::new(offset)));
        for event in &mut batches[index] {
            event.timestamp = FIRST_TIMESTAMP + offset;
            offset += 1;
        }
        encode(&mut builder, &batches[index])?;
        written += builder.size_bytes();
        if written > bytes {
            break;
        }
        segment.append(builder.finish()?)?;
    }
    segment.seal()?;
    Ok(dir.path().join(partition))
}

/// Returns the number of records printed and the peak resident memory in KiB.
fn dump(partition: &Path, flags: &str) -> Result<(u64, Option<u32>)> {
    let args = format!("alluvium dump --format jsonl --values utf8 {flags} ").replace(' ', "\n");
    let args = format!("{args}{}", partition.display());
    let out = Command::new(env::current_exe()?).arg("bench").env(CLI_ARGS, args).output()?;
    let status = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.success(), "dump failed: {status}");
    let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    let records = str::from_utf8(&out.stdout)?.lines().skip(1).count();
    Ok((records as u64, peak.map(str::parse).transpose()?))
}

/// Counts a key's records with Kafka's tool.
fn grep(kafka: &Kafka, partition: &Path, key: &str) -> Result<u64> {
    let mut java = kafka.measured_java("org.apache.kafka.tools.DumpLogSegments");
    java.args(["--print-data-log", "--files"]).arg(partition.join("00000000000000000000.log"));
    let mut java = java.stdout(Stdio::piped()).spawn()?;
    let pipe = java.stdout.take().context("stdout is not piped")?;
    let out = Command::new("grep").args(["-cF", &format!(" key: {key} ")]).stdin(pipe).output()?;
    ensure!(java.wait()?.success(), "DumpLogSegments failed");
    Ok(str::from_utf8(&out.stdout)?.trim().parse()?)
}
