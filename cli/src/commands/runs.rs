//! `alluvium runs`: lists the backup runs in a bucket.

use alluvium_tiered::Bucket;
use alluvium_tiered::archive::{BackupRun, BucketView};
use clap::Args;
use serde_json::{Value, json};

use crate::bucket;
use crate::columns::{self, cell};
use crate::console::Console;
use crate::error::CliError;
use crate::readable::{Bytes, Count, Time};
use crate::settings::NodeArgs;

/// List the backup runs in a bucket
///
/// Pass an ID or a time to the --run flag of `restore`, `dump`, `stat` or `verify`.
#[derive(Args, Debug)]
pub(crate) struct RunsArgs {
    /// A directory, or a file, s3, gs or az URL
    #[arg(value_name = "URL")]
    url: String,

    /// Print JSON Lines, with the generation of each partition
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    node: NodeArgs,
}

/// Runs the command.
pub(crate) fn run(args: &RunsArgs, console: &mut Console) -> Result<(), CliError> {
    let (bucket, mut runs) = (bucket::open(&args.url, &Bucket::options())?, Vec::new());
    for id in BackupRun::ids(&bucket)? {
        runs.extend(bucket::report_damage(BackupRun::read(&bucket, id), console)?);
    }
    if runs.is_empty() {
        BucketView::refuse_prefix(&bucket)?;
    }
    let own: Option<i32> = args.node.server()?.and_then(|it| it.get("node.id")?.parse().ok());
    if let Some((own, theirs)) =
        own.zip(runs.last().and_then(|it| it.node_id)).filter(|it| it.0 != it.1)
    {
        let text =
            format_args!("these are the runs of node {theirs}, but --config is of node {own}");
        console.note(bucket.to_string().as_ref(), None, text)?;
    }
    if args.json {
        return runs.iter().try_for_each(|run| {
            console.print(format_args!("{}\n", object(run)));
            console.spill()
        });
    }
    if runs.is_empty() {
        console.print(format_args!("no runs; `alluvium stat` lists any partitions without one\n"));
    }
    let headings = [">run", "started", ">node", "scope", ">partitions", ">size", "problems"];
    columns::print(headings, runs.iter().map(row).collect(), console)
}

fn row(run: &BackupRun) -> [String; 7] {
    let scope = match run.metadata_dir() {
        _ if run.is_partial => "topics",
        Some(_) => "node and metadata",
        None => "node",
    };
    let losses = run.partitions.iter().filter(|it| it.has_loss).count() as u64;
    let losses = (losses > 0).then(|| format!("losses in {}", Count(losses, "partition")));
    let failed = (!run.failed.is_empty()).then(|| format!("{} failed", run.failed.len()));
    [
        run.id.to_string(),
        Time(run.started.get()).to_string(),
        cell(run.node_id),
        scope.to_owned(),
        run.partitions.len().to_string(),
        Bytes(run.size_bytes()).to_string(),
        losses.into_iter().chain(failed).collect::<Vec<_>>().join(", "),
    ]
}

fn object(run: &BackupRun) -> Value {
    let partitions = run.partitions.iter().map(|it| {
        json!({
            "topic": it.id.topic, "topic_id": it.id.topic_id.to_string(),
            "partition": it.id.partition, "generation": it.generation, "bytes": it.bytes,
            "has_loss": it.has_loss,
        })
    });
    json!({
        "run": run.id, "started": run.started.get(), "finished": run.finished.get(),
        "cluster_id": run.cluster_id, "node_id": run.node_id, "partial": run.is_partial,
        "log_dirs": run.log_dirs.iter().map(|it| it.to_string_lossy()).collect::<Vec<_>>(),
        "metadata_log": run.metadata_dir().is_some(), "bytes": run.size_bytes(),
        "failed": run.failed, "partitions": partitions.collect::<Value>(),
    })
}
