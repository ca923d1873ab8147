//! `alluvium restore`: rebuilds partitions from a bucket.

mod commits;
mod configs;
mod location;
mod marker;
mod node;
mod omissions;
mod partition;
mod positions;
mod script;
mod source;

use std::collections::BTreeSet;
use std::path::PathBuf;

use alluvium_log_manager::DirKind;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::{Incoming, InstallError, Installer, Locking, Plan};
use alluvium_record_format::Uuid;
use alluvium_segment::files;
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::Restore;
use clap::Args;
use serde_json::{Value, json};

use self::marker::Markers;
use self::partition::Totals;
pub(crate) use self::script::{fail_script, prints_script};
use self::source::Source;
use crate::bucket::{self, BucketArgs};
use crate::console::Console;
use crate::each::each_of;
use crate::error::CliError;
use crate::readable::{Bytes, Count};
use crate::settings::NodeArgs;
use crate::{installed, values};

/// Rebuild a node or its partitions from a backup or from tiered storage
///
/// Pass the backups of all brokers, or their common prefix, to get the current copy of each
/// partition. The broker of DIR must be stopped, and cannot start until the restore has finished.
/// Run it again to resume.
///
/// On a Kafka disk, each partition gets the topic ID and leader epoch that the metadata log has for
/// it, and the groups' commits are corrected. For another cluster, first create the topics with the
/// commands of `--print topics`. Elsewhere, the topic's config is stored without its retention.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
#[command(override_usage = "alluvium restore [OPTIONS] <URL>... [DIR]...")]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct RestoreArgs {
    /// One or more backups, or their common prefix: a directory, or a file, s3, gs or az URL
    #[arg(value_name = "URL")]
    url: String,

    /// The node's log directories; --config adds the rest of log.dirs
    #[arg(value_name = "DIR", required_unless_present_any = ["node", "print"])]
    dirs: Vec<PathBuf>,

    /// Restore all that the node lacks, with its metadata log and meta.properties, to the backed-up
    /// paths or to one DIR for each, in the order of `runs --json`
    #[arg(long, conflicts_with_all = ["topic", "set_topic_id", "print"])]
    node: bool,

    /// Print a shell script for a running Kafka instead of restoring
    #[arg(long, value_enum, value_name = "WHAT")]
    print: Option<script::Script>,

    /// Replace partitions that have records, and keep the old ones as stray directories; with
    /// --node, only those that lack records of the backup
    #[arg(long)]
    replace: bool,

    /// Skip partitions that have records
    #[arg(long, conflicts_with = "replace")]
    skip_existing: bool,

    /// Restore only this topic (repeatable)
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    topic: Vec<String>,

    /// First offset, such as the one after a gap
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    from_offset: Option<i64>,

    /// Last offset, inclusive; a batch that extends past it is left out
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,

    /// Stop before the first batch with a later timestamp: Unix milliseconds, a date, or an age
    #[arg(long, value_name = "TIME", value_parser = values::time, conflicts_with = "to_offset")]
    to_time: Option<i64>,

    /// Write this topic ID, if the destination has no metadata log to take it from
    #[arg(long, value_name = "ID", value_parser = values::topic_id, allow_hyphen_values = true)]
    set_topic_id: Option<Uuid>,

    /// Set a stored topic config, such as retention.ms=30d; Kafka ignores it (repeatable)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = values::setting)]
    settings: Vec<(String, String)>,

    /// Show what would be restored, and check for gaps and missing objects
    #[arg(long)]
    dry_run: bool,

    /// Print JSON Lines: one object per partition; totals follow for a run or for changed commits
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    destination: NodeArgs,

    #[command(flatten)]
    bucket: BucketArgs,
}

const EXAMPLES: &str = "\
Examples:
  alluvium restore file:///mnt/backup --node
  alluvium restore file:///mnt/backup --print topics | sh
  alluvium restore /mnt/broker-1 /mnt/broker-2 /var/lib/kafka/data --config server.properties
  alluvium restore s3://backups/broker-1 restored --topic orders --to-time 2025-10-10T08:00:00Z

Exit codes:
  0  success
  1  an object is missing or corrupt, or the backup lacks records that its source had lost
  2  usage or I/O error, log directory in use, or the partition exists";

const RETENTION: &str = "the restored logs have no retention limit; Kafka applies the topic's own, \
    so check retention.ms before you start it";

const KAFKA_RETENTION: &str = "Kafka applies each topic's own retention to the restored records, \
    and ignores --set; check retention.ms before you start it";

/// Runs the command.
pub(crate) fn run(args: &RestoreArgs, console: &mut Console) -> Result<(), CliError> {
    let result = restore(args, console);
    bucket::report_damage(result, console).map(drop)
}

fn restore(args: &RestoreArgs, console: &mut Console) -> Result<(), CliError> {
    let source = Source::open(args, console)?;
    check(args, &source)?;
    omissions::report(&source, console)?;
    if let Some(script) = args.print {
        return script::print(script, &source, console);
    }
    let mut markers = Markers::default();
    let dirs = node::prepare(&source, &mut markers, console)?;
    let locking = if args.dry_run { Locking::Never } else { Locking::Always };
    let options = args.destination.options()?.log_dirs(dirs.iter().cloned());
    let mut restore = Restore::with(Installer::open(&dirs[0], options, locking)?, args.dry_run);
    console.hold_errors();
    for dir in restore.installer()?.node().log_dirs() {
        markers.add(dir.path(), &source)?;
    }
    let (mut totals, mut settled) = (Totals::default(), BTreeSet::new());
    let restored = each_of(&source.ids, console, |id, console| {
        let before = totals.failed - totals.not_created;
        let restored = partition::restore(&source, id, &dirs, &mut restore, &mut totals, console);
        totals.failed += u64::from(restored.is_err());
        // Creating a topic needs a running broker, and an existing partition is not missing.
        if totals.failed - totals.not_created == before
            || (!args.replace && has_records(restore.installer()?, id))
        {
            settled.insert(name(id));
        }
        bucket::report_damage(restored, console).and_then(|_| console.flush())
    });
    let finished = finish(&source, restore.installer()?, &totals, console);
    markers.has_changed |= !totals.plans.is_empty();
    markers.finish(&source, &settled, finished.is_ok(), console)?;
    if let (Err(earlier), Err(_)) = (&restored, &finished) {
        console.failure(earlier)?;
    }
    finished.and(restored)?;
    if totals.failed == 0 { Ok(restore.finish()?) } else { Ok(()) }
}

/// Returns the name of a partition's directory.
fn name(id: &PartitionId) -> String {
    format!("{}-{}", id.topic, id.partition)
}

fn has_records(installer: &Installer, id: &PartitionId) -> bool {
    matches!(installer.plan(&Incoming::new(&id.topic, id.partition)), Err(InstallError::Exists(_)))
}

fn check(args: &RestoreArgs, source: &Source<'_>) -> Result<(), CliError> {
    let (ids, misplaced) =
        (&source.ids, |option, requirement| Err(CliError::Misplaced { option, requirement }));
    for dir in source.dirs {
        let has_segments = matches!(DirKind::of(dir), Ok(DirKind::Partition))
            && Partition::read(dir)?.logs().next().is_some();
        if has_segments || ids.iter().any(|id| dir.ends_with(name(id))) {
            return misplaced("DIR", "is a partition directory; pass its parent");
        }
    }
    if args.set_topic_id.is_some() && ids.iter().any(|id| id.topic != ids[0].topic) {
        return misplaced("--set-topic-id", "requires a single topic; pass `--topic`");
    }
    if args.from_offset.or(args.to_offset).is_some() && ids.len() > 1 {
        let option = if args.to_offset.is_some() { "--to-offset" } else { "--from-offset" };
        return misplaced(option, "requires a single partition; pass `--topic` and `--partition`");
    }
    if args.node && args.bucket.is_narrowed() {
        return misplaced("--node", "restores a whole run; choose it with `--run`");
    }
    Ok(())
}

/// Corrects the commits, and prints the totals and the remaining steps.
fn finish(
    source: &Source<'_>,
    installer: &Installer,
    totals: &Totals,
    console: &mut Console,
) -> Result<(), CliError> {
    let (args, plans) = (source.args, &totals.plans);
    let (dir, mut commits) = (installer.node().log_dirs()[0].path(), Vec::new());
    if !args.dry_run && !plans.is_empty() {
        let is_new = installer.is_kafka() && plans.iter().any(|it| it.has_new_id);
        let saved = is_new.then(|| commits::groups(source, console)).transpose();
        let saved = bucket::report_damage(saved, console)?.flatten().unwrap_or_default();
        commits = installed::align_commits(installer, plans, &saved, console)?;
        positions::restore(source, &totals.restored, installer, console)?;
    }
    if let Some(run) = source.run().filter(|_| args.node && !args.dry_run) {
        node::check(run, installer, totals, console)?;
    }
    omissions::note_splits(source, &totals.transactional, console)?;
    let mut steps = Vec::new();
    if totals.not_created > 0 {
        steps.push("`restore --print topics` prints the commands that create the missing topics");
    }
    if commits.iter().any(|it| !it.is_applied) {
        steps.push("`restore --print commits` prints the commands that set the groups' offsets");
    }
    let has_limit = args.settings.iter().any(|(key, _)| key.starts_with("retention."));
    let has_config = |plan: &Plan| plan.path.join(files::STORED_CONFIG).exists();
    let may_expire = |plan: &Plan| partition::may_expire(installer, plan);
    match installer.is_kafka() {
        true if plans.iter().any(may_expire) => steps.push(KAFKA_RETENTION),
        false if !has_limit && !args.dry_run && plans.iter().any(has_config) => {
            steps.push(RETENTION);
        }
        _ => {}
    }
    steps.into_iter().try_for_each(|step| console.note(dir, None, step))?;
    let (run, count) = (source.run().map(|it| it.id), plans.len() as u64);
    if args.json && (run.is_some() || !commits.is_empty()) {
        let total = json!({
            "run": run, "partitions": count, "skipped": totals.skipped, "failed": totals.failed,
            "bytes": totals.bytes, "dry_run": args.dry_run,
            "commits": commits.iter().map(installed::commit_object).collect::<Value>(),
        });
        console.print(format_args!("{}\n", json!({ "total": total })));
    } else if !args.json && source.ids.len() > 1 {
        let verb = if args.dry_run { "would restore" } else { "restored" };
        let run = run.map(|id| format!(" of run {id}")).unwrap_or_default();
        let (count, bytes) = (Count(count, "partition"), Bytes(totals.bytes));
        let Totals { skipped, failed, .. } = totals;
        console.print(format_args!(
            "{verb} {count}{run}, {bytes}; {skipped} skipped, {failed} failed\n"
        ));
    }
    console.flush()
}
