//! `alluvium retain`: which old segments go, and why the others stay.

mod decision;
mod rules;
mod show;

use std::path::PathBuf;

use alluvium_log_manager::{Clock, SystemClock, UnknownConfig};
use alluvium_record_format::Timestamp;
use clap::Args;

use self::decision::Decision;
use self::rules::Rules;
use crate::console::Console;
use crate::data_dir::readable;
use crate::each::each_of;
use crate::error::CliError;
use crate::partition::Partition;
use crate::session::Session;
use crate::settings::{TopicArgs, check_metadata_log, print_assumed};

/// Drop the old segments that the settings no longer keep, or say what would go and why
///
/// By the rules of a broker, in its order: what lies below the log start offset, what exceeds
/// retention.bytes, what is older than retention.ms. Segments go whole, from the oldest on, up to
/// the high watermark. Where the checkpoint notes no high watermark, the log end counts.
///
/// A topic's own settings, and those that the cluster has for the broker, are read from the
/// metadata log in the same log directory, where there is one; a damaged one is good for a dry run
/// alone. Those of --set go before all, those of --config, as of a broker, behind all. A partition
/// that cleaner-offset-checkpoint lists, and one of a topic of Kafka's own, is taken for compacted
/// unless the topic or --set says cleanup.policy. Where only one of retention.ms and
/// retention.bytes is said, the other one drops nothing. Where neither is, only a dry run is made,
/// with Kafka's defaults. The metadata log itself is left alone. The broker must be stopped.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct RetainArgs {
    /// Partition or log directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// Say what would go, and change no byte
    #[arg(long)]
    dry_run: bool,

    /// Say for every segment what each rule finds: why it goes or stays, and since when
    #[arg(long)]
    explain: bool,

    /// The present time, in milliseconds since 1970 [default: the clock's]
    #[arg(long, value_name = "MS", allow_negative_numbers = true)]
    now: Option<i64>,

    /// Print a JSON object a line: one for each partition
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    topic: TopicArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium retain --dry-run --explain --set retention.ms=86400000 /var/lib/kafka/data/orders-0
  alluvium retain --config /etc/kafka/server.properties /var/lib/kafka/data

Exit codes: 0 good, 1 damage found, 2 wrong usage, a directory in use, or one that cannot be read
or written.";

/// Runs the command.
pub(crate) fn run(args: &RetainArgs, console: &mut Console) -> Result<(), CliError> {
    let session = Session::open(&args.dir, &args.topic, args.dry_run, console)?;
    let partitions = readable(&session.dir, console)?;
    check_metadata_log(&session.node, args.dry_run, console)?;
    if !args.dry_run {
        console.hold_errors();
    }
    let mut decisions = decide(args, &session, &partitions, console)?;
    let show = |decision: &Decision<'_>, console: &mut Console| {
        show::decision(decision, &session.node, args, console);
        if decision.has_torn_tail {
            let text =
                "the active segment has a torn tail; run `alluvium recover` or start the broker";
            console.note(&decision.partition.path, None, text)?;
        }
        console.spill()
    };
    let has_work = decisions.iter().any(|decision| decision.count() > 0);
    let Some(lock) = session.lock.as_ref().filter(|_| has_work) else {
        return each_of(&decisions, console, show);
    };
    session.data.unmarked(console, |data, console| {
        // On a full disk, all partitions release space before any of them needs some.
        let freed: Vec<_> = decisions.iter_mut().map(Decision::free_space).collect();
        each_of(decisions.iter_mut().zip(freed), console, |(decision, freed), console| {
            freed?;
            decision.apply(data, lock)?;
            show(decision, console)
        })
    })
}

/// Plans all partitions before any is modified, so that a missing config stops the whole run.
fn decide<'a>(
    args: &RetainArgs,
    Session { node, data, .. }: &Session,
    partitions: &'a [Partition],
    console: &mut Console,
) -> Result<Vec<Decision<'a>>, CliError> {
    let now = args.now.map_or_else(|| SystemClock::default().now(), Timestamp::new);
    let mut decisions = Vec::new();
    for partition in partitions {
        if partition.is_metadata_log() {
            if !args.json {
                let name = partition.path.display();
                console.print(format_args!("{name}: skipped, KRaft manages its retention\n"));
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
        match (rules.refusal.take(), topic.unknown()) {
            (None, _) => {}
            (Some(refusal), _) if args.dry_run => console.estimate(&refusal)?,
            // A leftover of a deleted topic must not block retention for the rest of the disk.
            (Some(refusal), Some(UnknownConfig::NotInMetadataLog)) => {
                console.failure(&refusal)?;
                continue;
            }
            (Some(refusal), _) => return Err(refusal),
        }
        if rules.exemption.is_none() {
            let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
            print_assumed(partition, &topic, &rules.config, keys, console)?;
        }
        match Decision::new(partition, rules, data, now) {
            Ok(decision) => decisions.push(decision),
            Err(error) => console.failure(&error)?,
        }
    }
    Ok(decisions)
}
