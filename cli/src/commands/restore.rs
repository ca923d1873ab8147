//! `alluvium restore`: rebuilds partitions from a bucket.

mod output;
mod positions;
mod script;
mod summary;

use std::path::PathBuf;

use alluvium_record_format::{Offset, Timestamp, Uuid};
use alluvium_segment::files::is_managed;
use alluvium_tiered::archive::{
    ExistingPartition, FindingKind, Findings, RestoreOptions, RestorePlan, RestoreReport,
    RestoreSource,
};
use clap::Args;

use self::output::Output;
pub(crate) use self::script::{fail_script, prints_script};
use crate::bucket::{self, BucketArgs, as_bucket};
use crate::console::Console;
use crate::error::CliError;
use crate::progress::Progress;
use crate::settings::NodeArgs;
use crate::values;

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

    /// The node's log directories; if --config lists them, it adds the rest of log.dirs
    #[arg(value_name = "DIR", required_unless_present_any = ["node", "print"])]
    dirs: Vec<PathBuf>,

    /// Restore all that the node lacks, with its metadata log and meta.properties, to the backed-up
    /// paths or to one DIR for each, in the order of `runs --json`
    #[arg(long, conflicts_with_all = ["topic", "set_topic_id", "print"])]
    node: bool,

    /// With --node, install only these partitions, such as orders-0,orders-3, and leave the others
    /// to replication; the list can be empty (repeatable)
    #[arg(long, value_name = "PARTITIONS", requires = "node")]
    only: Option<Vec<String>>,

    /// Print a shell script for a running Kafka instead of restoring
    ///
    /// The script reads the environment variables `BOOTSTRAP_SERVER` and, for a secured cluster,
    /// `COMMAND_CONFIG`: the path of an admin client's properties.
    #[arg(long, value_enum, value_name = "WHAT")]
    print: Option<script::Script>,

    /// Replace partitions that have records, and keep the old ones as stray directories; with
    /// --node, only those that lack records of the backup, and the metadata of a node that has
    /// begun again on an empty disk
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

    /// Proceed despite this kind of finding; the message names it (repeatable)
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = choices())]
    accept: Vec<String>,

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
  alluvium restore file:///mnt/backup --node --only orders-0,orders-3
  alluvium restore file:///mnt/backup --print topics | sh
  alluvium restore /mnt/broker-1 /mnt/broker-2 /var/lib/kafka/data --config server.properties
  alluvium restore s3://backups/broker-1 restored --topic orders --to-time 2025-10-10T08:00:00Z

Exit codes:
  0  each selected partition is restored, or left out for the reason shown; once the broker
     has started, `alluvium diff URL DIR` checks what it has kept
  1  an object is missing or corrupt, or there is evidence that records are missing
  2  usage or I/O error, log directory in use, the partition exists, evidence is missing, or a
     risk needs --accept";

fn choices() -> Vec<&'static str> {
    FindingKind::CHOICES.iter().map(|it| it.name()).collect()
}

impl RestoreArgs {
    const fn verb(&self) -> &'static str {
        if self.dry_run { "would restore" } else { "restored" }
    }

    fn options(&self, dirs: &[PathBuf]) -> Result<RestoreOptions, CliError> {
        let (mut it, node) = (RestoreOptions::default(), &self.destination);
        (it.view, it.dirs) = (self.bucket.options(&self.topic)?, dirs.to_vec());
        (it.server, it.destination) = (node.server()?.cloned(), node.options()?);
        it.existing = match (self.replace, self.skip_existing) {
            (true, _) => ExistingPartition::Replace,
            (_, true) => ExistingPartition::Skip,
            _ => ExistingPartition::Refuse,
        };
        (it.from_offset, it.to_offset) =
            (self.from_offset.map(Offset::new), self.to_offset.map(Offset::new));
        (it.to_time, it.new_topic_id) = (self.to_time.map(Timestamp::new), self.set_topic_id);
        (it.whole_node, it.settings) = (self.node, self.settings.clone());
        it.only = self.only.as_ref().map(|lists| {
            let names = lists.iter().flat_map(|it| it.split([',', ' ', '\t', '\r', '\n']));
            names.filter(|it| !it.is_empty()).map(Into::into).collect()
        });
        let is_accepted = |kind: &&FindingKind| self.accept.iter().any(|it| it == kind.name());
        it.accepted.extend(FindingKind::CHOICES.iter().filter(is_accepted));
        Ok(it)
    }

    /// Returns the URLs of the backups, and the directories after them.
    fn split(&self) -> Result<(Vec<&str>, &[PathBuf]), CliError> {
        let more: Vec<_> = self.dirs.iter().map_while(|it| as_bucket(it)).collect();
        let dirs = &self.dirs[more.len()..];
        if (dirs.is_empty() && !self.node && self.print.is_none())
            || dirs.iter().any(|it| as_bucket(it).is_some())
        {
            let requirement = "must be a local directory; the bucket comes first";
            return Err(CliError::Misplaced { option: "DIR", requirement });
        }
        // A mistyped or unmounted backup must not become a log directory.
        let is_ambiguous = !self.node
            && dirs.len() > usize::from(self.print.is_none())
            && (!more.is_empty() || dirs.len() > 1 || dirs.iter().any(|it| is_managed(it)));
        if let Some(path) = dirs.first().filter(|it| is_ambiguous && !is_managed(it)) {
            let reason = "neither a backup nor a log directory; check the path".into();
            return Err(CliError::Unsupported { path: path.clone(), reason });
        }
        Ok(([&*self.url].into_iter().chain(more).collect(), dirs))
    }
}

/// Runs the command.
pub(crate) fn run(args: &RestoreArgs, console: &mut Console) -> Result<(), CliError> {
    let mut findings = Findings::default();
    let result = restore(args, &mut findings, console);
    crate::findings::print_grouped(&findings, console)?;
    let Some((report, run)) = bucket::report_damage(result, console)?.flatten() else {
        return Ok(());
    };
    summary::print(&report, run, &findings, args, console)
}

/// Returns the report and the run's ID, or `None` after printing a script.
fn restore(
    args: &RestoreArgs,
    findings: &mut Findings,
    console: &mut Console,
) -> Result<Option<(RestoreReport, Option<u32>)>, CliError> {
    let (urls, dirs) = args.split()?;
    urls.iter().copied().try_for_each(bucket::check_scheme)?;
    let mut source = positions::select(RestoreSource::open(&urls, args.options(dirs)?, findings)?)?;
    if let Some(script) = args.print {
        source.deleted_topics().iter().for_each(|it| source.exclude(it));
        console.print(format_args!("{}", script.render(&source, findings)?));
        return Ok(None);
    }
    let source = &source;
    let mut plan = RestorePlan::new(source)?;
    plan.add_findings(positions::check(source, &plan)?);
    let progress = Progress::new(plan.installs().map(|it| it.log.size_bytes()).sum());
    let output = &mut Output { args, source, progress, console };
    let report =
        if args.dry_run { plan.dry_run(output, findings) } else { plan.execute(output, findings) };
    output.progress.finish();
    Ok(Some((report?, source.run().map(|it| it.id))))
}
