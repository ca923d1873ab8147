//! `alluvium doctor`: checks the host, configs and partitions for common problems.

mod block;
mod disk;
mod files;
mod heap;
mod logs;
mod machine;
mod pitfall;
mod replicas;
mod server;
mod settings;
mod startup;
mod verdict;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{DirKind, LogDir, NodeError, UnknownConfig};
use alluvium_log_manager::repair::{FileInfo, Partition, default_jobs, is_live, run_ordered};
use alluvium_record_format::Timestamp;
use alluvium_segment::{DirLock, LockHolder};
use anstyle::{AnsiColor, Style};
use clap::Args;
use clap::builder::PossibleValuesParser;
use serde_json::json;

use self::disk::Wanted;
use self::logs::{Context, Times};
use self::machine::Machine;
use self::pitfall::Pitfall;
use self::startup::Layout;
use self::verdict::Verdict;
use crate::console::Console;
use crate::data_dir::{data_dir, readable};
use crate::each::{each_listed, each_of};
use crate::error::CliError;
use crate::progress::Progress;
use crate::readable::Count;
use crate::readable::wrap;
use crate::session::listed_path;
use crate::settings::{TopicArgs, check_metadata_log};
use crate::values;

/// Check a node for causes of startup failures, unserved partitions and other common problems
///
/// Validates --config by the rules of Kafka 4.4, and compares it with the disks and the metadata
/// log. Also checks the file system, free space, OS limits, heap, file ownership, segment sizes,
/// timestamps, transactions and compaction. Prints a cause and a remedy for each finding. A result
/// without findings does not guarantee that Kafka starts. Read-only, and safe while the broker
/// runs. Checksums need `alluvium verify`.
#[derive(Args, Debug)]
#[command(after_long_help = help())]
pub(crate) struct DoctorArgs {
    /// Partition or log directories; --config adds the rest of log.dirs
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// Print JSON Lines: one object per finding, then a summary
    #[arg(long)]
    json: bool,

    /// Suppress findings with this ID (repeatable)
    #[arg(long, value_name = "ID", value_parser = PossibleValuesParser::new(ids()))]
    ignore: Vec<String>,

    /// Skip the timestamp checks, which read every batch header
    #[arg(long)]
    quick: bool,

    /// Minimum free space and inodes, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = values::percent)]
    min_free: u64,

    /// Broker process whose limits and heap to check [default: this process]
    #[arg(long, value_name = "PID")]
    pid: Option<u32>,

    /// Directory that holds the host's /proc and /sys, for use in a container
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,

    /// Current time, as Unix milliseconds or like 2025-10-10T08:53:20Z [default: system clock]
    ///
    /// Without it, the ages of transactions and dirty segments end at the broker's last write.
    #[arg(long, value_name = "TIME", allow_negative_numbers = true, value_parser = values::time)]
    now: Option<i64>,

    #[command(flatten)]
    topic: TopicArgs,
}

/// A detected problem.
#[derive(Debug, PartialEq)]
struct Finding {
    pitfall: Pitfall,
    subject: PathBuf,
    text: String,
}

impl Finding {
    fn new(pitfall: Pitfall, subject: &Path, text: String) -> Self {
        Self { pitfall, subject: subject.to_path_buf(), text }
    }
}

/// The totals of a log directory.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    partitions: u64,
    segments: u64,
    txn_indexes: u64,
}

/// Runs the command.
pub(crate) fn run(args: &DoctorArgs, console: &mut Console) -> Result<(), CliError> {
    let mut dirs = Vec::new();
    for path in args.topic.node.all_disks(&args.dirs, console)? {
        match DirKind::of(&path) {
            Ok(DirKind::Volume) => {
                dirs.extend(LogDir::find(&path)?.iter().map(|it| it.path().into()));
            }
            _ => dirs.push(path),
        }
    }
    let (mut left, mut nodes) = (dirs.clone(), Vec::new());
    while let Some(first) = left.first().cloned() {
        let layout = Layout::of(&first, &dirs, &args.topic)?;
        let is_own = |it: &mut PathBuf| {
            *it == first || layout.as_ref().is_some_and(|node| node.contains(it))
        };
        nodes.push((left.extract_if(.., is_own).collect::<Vec<_>>(), layout));
    }
    each_of(nodes, console, |(own, layout), console| {
        check_node(args, &own, layout.as_ref(), console)
    })
}

/// The result for one directory.
#[derive(Default)]
struct Outcome {
    found: Vec<Finding>,
    counts: Counts,
    /// The number of partitions without a known topic config.
    unknown: u64,
    has_crashed: bool,
}

impl Outcome {
    fn merge(mut self, other: Self) -> Self {
        self.found.extend(other.found);
        self.counts.partitions += other.counts.partitions;
        self.counts.segments += other.counts.segments;
        self.unknown += other.unknown;
        self.has_crashed |= other.has_crashed;
        self
    }
}

/// Checks the log directories of one node, or one partition.
fn check_node(
    args: &DoctorArgs,
    dirs: &[PathBuf],
    layout: Option<&Layout<'_>>,
    console: &mut Console,
) -> Result<(), CliError> {
    let mut found = layout.map(Layout::check).unwrap_or_default();
    if !found.is_empty() && is_live(&dirs[0]) {
        // A running broker creates and deletes directories shortly after the metadata changes.
        std::thread::sleep(std::time::Duration::from_secs(1));
        let again =
            Layout::of(&dirs[0], dirs, &args.topic)?.map(|it| it.check()).unwrap_or_default();
        found.retain(|it| it.pitfall == Pitfall::LeftoverDirectory || again.contains(it));
    }
    for error in layout.map(Layout::unreadable_identities).unwrap_or_default() {
        console.shared_file_error(error)?;
    }
    let pid = match (args.pid, DirLock::holder(&dirs[0])) {
        (Some(pid), _) | (_, Ok(Some(LockHolder::Process(pid)))) => pid.to_string(),
        _ => "self".into(),
    };
    found.extend(heap::check(&args.root, &pid).map(|it| Finding::new(Pitfall::Heap, &dirs[0], it)));
    // The layout has a finding for a missing or blank disk.
    let used = dirs.iter().filter(|it| {
        found.is_empty() || layout.is_none() || matches!(DirKind::of(it), Ok(DirKind::LogDir))
    });
    let mut outcomes = Vec::new();
    let checked = each_of(used, console, |dir, console| {
        check_dir(args, dir, layout, outcomes.is_empty(), console).map(|it| outcomes.push(it))
    });
    match outcomes.first_mut() {
        Some(first) => first.found.extend(found),
        None if found.is_empty() => {}
        None => outcomes.push(Outcome { found, ..Outcome::default() }),
    }
    let pitfalls: Vec<_> = outcomes.iter().flat_map(|it| &it.found).map(|it| it.pitfall).collect();
    let has_failed = checked.is_err() || console.has_failed();
    let verdict = layout.and_then(|it| Verdict::of(it, &pitfalls, has_failed));
    if !args.json {
        outcomes = Vec::from_iter(outcomes.into_iter().reduce(Outcome::merge));
    }
    outcomes.into_iter().try_for_each(|it| report(args, it, verdict.as_ref(), console))?;
    checked
}

fn check_dir(
    args: &DoctorArgs,
    dir: &Path,
    layout: Option<&Layout<'_>>,
    is_first: bool,
    console: &mut Console,
) -> Result<Outcome, CliError> {
    let target = listed_path(dir, &args.topic)?;
    let data = data_dir(&target, console)?;
    let own = args.topic.open(&target)?;
    let node = layout.map(|it| &it.node).filter(|it| it.metadata_log().is_some()).unwrap_or(&own);
    check_metadata_log(node, &args.topic, &[], console)?;
    let checked = readable(&target, console)?;
    // OS limits apply to the whole broker, so count the whole log directory.
    let counts = match (DirKind::of(&target)?, DirKind::of(&data.path)?) {
        (DirKind::Partition, DirKind::LogDir) => counts(&readable(&data.path, console)?),
        _ => counts(&checked),
    };
    let dir = fs::canonicalize(&data.path).map_err(CliError::io("open", &data.path))?;
    let pid = args.pid.map_or_else(|| "self".to_owned(), |pid| pid.to_string());
    let machine = Machine::probe(&args.root, &pid, &dir);
    let segment_bytes = node.topic_config("").config().roll_bytes().into();
    let wanted = Wanted { free_percent: args.min_free, segment_bytes };
    let mut found = disk::check(&data.path, &machine, counts, wanted);
    found.extend(files::ownership(&data.path, &checked));
    if is_first {
        found.extend(settings::check(&args.topic, node, console)?);
    }
    let threads = layout.and_then(|it| it.get("num.recovery.threads.per.data.dir"));
    found.extend(verdict::slow_startup(&data, &checked, threads));
    let times = if args.quick { BTreeMap::new() } else { times(&checked, console)? };
    let now = args.now.map(Timestamp::new);
    let is_cleaner_disabled = settings::is_cleaner_disabled(&args.topic)?;
    let context = Context { data: &data, node, is_cleaner_disabled, now };
    let mut by_partition = BTreeMap::new();
    each_listed(&checked, console, |partition, console| {
        let of = |(_, log): (_, &FileInfo)| times.get(&log.path).copied().unwrap_or_default();
        let times: Vec<_> = partition.logs().map(of).collect();
        let found = by_partition.entry(partition.path.clone()).or_default();
        *found = Vec::from_iter(files::quarantine(partition)?);
        found.extend(files::missing(partition, node)?);
        found.extend(logs::check(partition, &times, &context, console)?);
        let config = node.config(&partition.location);
        // The check of the settings names an invalid value once for all partitions.
        let is_file = config.errors().iter().any(|it| !matches!(it, NodeError::Config { .. }));
        if let Some(reason) = config.unknown()
            && (is_file
                || matches!(reason, UnknownConfig::Lost | UnknownConfig::PartitionsDisagree { .. }))
        {
            console.note(&partition.path, None, format_args!("{}", reason.advice()))?;
        }
        Ok(())
    })?;
    found.extend(checked.iter().filter_map(|it| by_partition.remove(&it.path)).flatten());
    let unknown = checked.iter().filter(|partition| context.is_policy_unknown(partition)).count();
    let has_crashed =
        !data.is_clean && checked.iter().any(|it| !it.is_live && !it.is_metadata_log());
    Ok(Outcome { found, counts, unknown: unknown as u64, has_crashed })
}

/// Prints the findings and the summary.
fn report(
    args: &DoctorArgs,
    Outcome { mut found, counts, unknown, has_crashed }: Outcome,
    verdict: Option<&Verdict>,
    console: &mut Console,
) -> Result<(), CliError> {
    found.retain(|finding| args.ignore.iter().all(|id| id != finding.pitfall.id()));
    found.sort_by_key(|finding| finding.pitfall);
    for same in found.chunk_by(|one, next| one.pitfall == next.pitfall) {
        for finding in same {
            show(finding, args.json, console);
            console.spill()?;
        }
        if let ([finding, ..], false) = (same, args.json) {
            explain(finding.pitfall, console);
        }
    }
    if !found.is_empty() {
        console.mark_corrupt();
    }
    let Counts { partitions, segments, .. } = counts;
    if args.json {
        let checks = ids().iter().filter(|id| args.ignore.iter().all(|it| it != *id)).count();
        let summary = json!({
            "findings": found.len(), "checks": checks,
            "partitions": partitions, "segments": segments, "unknown_configs": unknown,
            "will_start": verdict.and_then(|it| it.will_start), "needs_verify": has_crashed,
            "serves_all": verdict.and_then(|it| it.serves_all),
            "checked": verdict.map(|it| &it.checked),
            "not_checked": verdict.map(|it| &it.unchecked),
        });
        console.print(format_args!("{}\n", json!({ "summary": summary })));
    } else {
        if unknown > 0 {
            console.print(format_args!(
                "not checked: retention and compaction of {} with an unknown topic config; pass \
                 --metadata-log-dir or --set cleanup.policy=POLICY\n",
                Count(unknown, "partition")
            ));
        }
        if let Some(verdict) = verdict {
            console.print(format_args!(
                "{}\n{}\n",
                verdict.text(),
                verdict::verify_advice(has_crashed)
            ));
        }
        let findings = Count(found.len() as u64, "finding");
        let (partitions, segments) = (Count(partitions, "partition"), Count(segments, "segment"));
        let caveat = if unknown > 0 { "incomplete, some checks were skipped: " } else { "" };
        console.print(format_args!("{caveat}{findings} on {partitions}, {segments}\n"));
    }
    Ok(())
}

fn counts(all: &[Partition]) -> Counts {
    let logs: Vec<_> = all.iter().flat_map(Partition::logs).collect();
    Counts {
        partitions: all.len() as u64,
        segments: logs.len() as u64,
        txn_indexes: logs.iter().filter(|(files, _)| files.txn_index.is_some()).count() as u64,
    }
}

/// Scans the timestamps of each partition's segments. An unreadable segment has none.
fn times(
    checked: &[Partition],
    console: &mut Console,
) -> Result<BTreeMap<PathBuf, Times>, CliError> {
    let logs: Vec<_> =
        checked.iter().flat_map(|it| it.logs().map(|(_, log)| (it.is_live, log))).collect();
    let progress = Progress::new(logs.iter().map(|(_, log)| log.bytes).sum());
    let mut times = BTreeMap::new();
    let work = |(_, log): &(bool, &FileInfo)| logs::times(log, &progress);
    run_ordered(default_jobs(), &logs, work, |done| {
        progress.draw();
        let Some((index, read)) = done else { return Ok(()) };
        let (is_live, log) = logs[index];
        times.insert(log.path.clone(), read.as_ref().copied().unwrap_or_default());
        match read {
            Err(error) if !(is_live && error.is_not_found()) => {
                progress.suspend(|| console.failure(&error))
            }
            _ => Ok(()),
        }
    })?;
    progress.finish();
    Ok(times)
}

fn show(finding: &Finding, is_json: bool, console: &mut Console) {
    let Finding { pitfall, subject, text } = finding;
    let (id, subject) = (pitfall.id(), subject.display());
    if is_json {
        let object = json!({
            "id": id, "subject": subject.to_string(), "finding": text,
            "cause": pitfall.cause(), "remedy": pitfall.remedy(),
        });
        return console.print(format_args!("{object}\n"));
    }
    let bold = console.style(AnsiColor::Yellow.on_default().bold());
    console.print(format_args!("{bold}{id}{bold:#} {subject}\n  {text}\n"));
}

/// Prints the cause and remedy of a pitfall.
fn explain(pitfall: Pitfall, console: &mut Console) {
    let dim = console.style(Style::new().dimmed());
    for (title, paragraph) in [("cause", pitfall.cause()), ("remedy", pitfall.remedy())] {
        for (index, line) in wrap(paragraph, 86).iter().enumerate() {
            let title = if index == 0 { title } else { "" };
            console.print(format_args!("  {dim}{title:<8}{line}{dim:#}\n"));
        }
    }
}

fn ids() -> Vec<&'static str> {
    Pitfall::ALL.iter().map(|pitfall| pitfall.id()).collect()
}

/// Returns the examples and check descriptions for `--help`.
fn help() -> String {
    let mut text = String::from(
        "Examples:\n  \
         alluvium doctor /var/lib/kafka/data\n  \
         alluvium doctor --config /etc/kafka/server.properties --pid $(pgrep -f kafka.Kafka) \
         /var/lib/kafka/data\n  \
         alluvium doctor --ignore rotational --json /var/lib/kafka/data\n\n\
         Checks:\n",
    );
    for pitfall in Pitfall::ALL {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\n  {}\n", pitfall.id());
        for paragraph in [pitfall.cause(), pitfall.remedy()] {
            for line in wrap(paragraph, 88) {
                let _ = writeln!(text, "      {line}");
            }
        }
    }
    text.push_str("\nExit codes: 0 no findings, 1 findings, 2 usage or I/O error.");
    text
}
