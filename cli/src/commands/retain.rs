//! `alluvium retain`: applies retention offline.

mod decision;
mod rules;
mod show;

use std::path::{Path, PathBuf};

use alluvium_log_manager::node::{Node, TopicConfig, UnknownConfig};
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::Installer;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_record_format::Timestamp;
use alluvium_store::{OfflineLog, StoreState};
use clap::Args;

use self::decision::Decision;
use self::rules::Rules;
use crate::console::Console;
use crate::data_dir::readable;
use crate::each::{each_listed, each_of};
use crate::error::CliError;
use crate::session::Session;
use crate::settings::{TopicArgs, check_metadata_log, print_assumed};
use crate::{store_state, values};

/// Apply retention offline, deleting expired segments
///
/// Deletes whole segments, oldest first: those below the log start offset, then by retention.bytes,
/// then by retention.ms. Stops at the checkpointed high watermark, or at the log end if there is
/// none. Works on a full disk. Only --dry-run works
/// while the broker runs.
///
/// A limit applies only if --set, the disk or --config states it, and so does cleanup.policy. On a
/// Kafka node, pass --config or --set cleanup.policy=delete. In a whole log directory, the command
/// skips a partition whose config is unknown.
///
/// Internal topics and partitions in cleaner-offset-checkpoint count as compacted unless the topic
/// or --set states cleanup.policy. Limits never apply to tiered partitions or the metadata log.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct RetainArgs {
    /// Partition or log directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,

    /// List the changes without making them
    #[arg(long)]
    dry_run: bool,

    /// Explain why each rule keeps or deletes each segment
    #[arg(long)]
    explain: bool,

    /// Current time, as Unix milliseconds or like 2025-10-10T08:53:20Z [default: system clock]
    #[arg(long, value_name = "TIME", allow_negative_numbers = true, value_parser = values::time)]
    now: Option<i64>,

    /// Print JSON Lines: one object per partition
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    topic: TopicArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium retain --dry-run --explain --set retention.ms=86400000 /var/lib/kafka/data/orders-0
  alluvium retain --config /etc/kafka/server.properties /var/lib/kafka/data

Exit codes:
  0  success
  1  corruption found
  2  usage or I/O error, log directory in use, or operation refused";

/// Runs the command.
pub(crate) fn run(args: &RetainArgs, console: &mut Console) -> Result<(), CliError> {
    each_of(&args.dirs, console, |dir, console| run_in(args, dir, console))?;
    args.topic.node.note_other_disks(&args.dirs, console)
}

fn run_in(args: &RetainArgs, dir: &Path, console: &mut Console) -> Result<(), CliError> {
    let session = Session::open_among(dir, &args.dirs, &args.topic, args.dry_run, console)?;
    let partitions = readable(&session.dir, console)?;
    let keys: &[&[&str]] = &[&["cleanup.policy"], &["retention.ms", "retention.bytes"]];
    check_metadata_log(&session.node, &args.topic, if args.dry_run { &[] } else { keys }, console)?;
    let show = |decision: &Decision<'_>, console: &mut Console| {
        show::decision(decision, &session.node, args, console);
        if decision.has_torn_tail {
            let text =
                "the active segment has a torn tail; run `alluvium recover` or start the broker";
            console.note(&decision.partition.path, None, text)?;
        }
        console.spill()
    };
    if args.dry_run && partitions.iter().any(|partition| partition.is_live) {
        return each_listed(&partitions, console, |partition, console| {
            let decisions = decide(args, &session, std::slice::from_ref(partition), console)?;
            each_of(&decisions, console, show)
        });
    }
    let mut decisions = decide(args, &session, &partitions, console)?;
    let changed = decisions.iter().filter(|decision| decision.count() > 0).count();
    let Some(lock) = session.lock.as_ref().filter(|_| changed > 0) else {
        return each_of(&decisions, console, show);
    };
    let gaps: Vec<_> = decisions.iter_mut().filter_map(|it| it.gap.take()).collect();
    session.data.without_shutdown_marker(console, |data, console| {
        // On a full disk, all partitions release space before any of them needs some.
        let freed: Vec<_> = decisions.iter_mut().map(Decision::free_space).collect();
        each_of(decisions.iter_mut().zip(freed), console, |(decision, freed), console| {
            freed?;
            decision.apply(data, lock, changed > 1)?;
            show(decision, console)
        })
    })?;
    // Last, because a full disk has no room for the entries before.
    if !gaps.is_empty() {
        store_state::append(&Installer::with_lock(lock.clone(), Node::options())?, &gaps)?;
    }
    Ok(())
}

/// Asks a store what the deletion means for its consumers.
fn ask_store<'a>(
    log: Option<OfflineLog<'_>>,
    mut decision: Decision<'a>,
    console: &mut Console,
) -> Result<Decision<'a>, CliError> {
    let Some(log) = log.filter(|_| decision.count() > 0) else { return Ok(decision) };
    let (start, end) = (decision.state.log_start_offset, decision.new_start());
    if !decision.partition.is_live {
        log.check_change(start..decision.state.log_end_offset)?;
    }
    let (behind, gap) = log.plan_deletion(start..end);
    decision.gap = gap;
    for name in &behind {
        let name = crate::columns::printable(name);
        let text = format_args!("consumer {name} loses unread records; seek it to offset {end}");
        console.note(&decision.partition.path, None, text)?;
    }
    Ok(decision)
}

/// Plans all partitions before any is modified, so that a missing config stops the whole run.
fn decide<'a>(
    args: &RetainArgs,
    Session { dir, node, data, .. }: &Session,
    partitions: &'a [Partition],
    console: &mut Console,
) -> Result<Vec<Decision<'a>>, CliError> {
    let now = args.now.map_or_else(|| SystemClock.now(), Timestamp::new);
    let mut decisions = Vec::new();
    let store = StoreState::of_store(&data.path)?;
    for partition in partitions {
        let log = store.as_ref().and_then(|it| it.log(&partition.location));
        if partition.is_metadata_log() || log.is_some_and(|it| it.is_state_log()) {
            if !args.json {
                let name = partition.path.display();
                let owner = if log.is_some() { "the store" } else { "KRaft" };
                console.print(format_args!("{name}: skipped, {owner} manages its retention\n"));
            }
            continue;
        }
        let topic = match args.topic.valid_config(node, partition) {
            Err(error) if args.dry_run => {
                console.failure(&error)?;
                continue;
            }
            topic => topic?,
        };
        let mut rules = Rules::of(partition, &topic, data)?;
        match rules.refusal.take() {
            None => {}
            Some(refusal) if args.dry_run => console.estimate(&refusal)?,
            // One doubtful topic must not block retention for the rest of the disk.
            Some(refusal @ CliError::UnknownConfig { .. })
                if partition.path != *dir && !is_of_node(&topic) =>
            {
                console.failure(&refusal)?;
                continue;
            }
            Some(refusal) => return Err(refusal),
        }
        if rules.exemption.is_none() {
            let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
            print_assumed(partition, &topic, &rules.config, keys, console)?;
        }
        let decision = Decision::new(partition, rules, data, now);
        match decision.and_then(|it| ask_store(log, it, console)) {
            Ok(decision) => decisions.push(decision),
            Err(error) => console.failure(&error)?,
        }
    }
    Ok(decisions)
}

/// Returns whether the doubt about a topic's config applies to every topic of the node.
const fn is_of_node(topic: &TopicConfig) -> bool {
    use UnknownConfig::{CopiesLost, InCluster, NoMetadataLog, Unformatted, UnreadableMetadataLog};
    matches!(
        topic.unknown(),
        Some(CopiesLost | InCluster | NoMetadataLog | Unformatted | UnreadableMetadataLog { .. })
    )
}
