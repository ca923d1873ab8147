//! Compares a whole node with its backup.

use std::collections::BTreeSet;
use std::path::Path;

use alluvium_log_manager::node::LogDir;
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{FindingKind, Findings, RestoreOptions, RestoreSource, Severity};
use serde_json::{Value, json};

use super::DiffArgs;
use crate::console::Console;
use crate::error::CliError;
use crate::readable::Count;
use crate::{bucket, findings};

pub(super) fn run(
    urls: &[&str],
    dir: &Path,
    args: &DiffArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    urls.iter().copied().try_for_each(bucket::check_scheme)?;
    args.config.open_checked(dir, console)?;
    let mut options = RestoreOptions::default();
    options.view = args.bucket.options(&args.topic)?;
    options.dirs.extend(LogDir::find(dir)?.iter().map(|it| it.path().into()));
    options.server = args.config.node.server()?.cloned();
    (options.destination, options.settings) =
        (args.config.node.options()?, args.config.pairs.clone());
    let (mut opening, mut found) = (Findings::default(), Findings::default());
    let source = RestoreSource::open(urls, options.clone(), &mut opening).or_else(|error| {
        // A controller has no partitions to select.
        options.whole_node = true;
        let source = RestoreSource::open(urls, options, &mut opening);
        source.ok().filter(|it| it.partitions().is_empty()).ok_or(error)
    })?;
    // The other findings are advice for a restore.
    for it in opening.all().iter().filter(|it| it.severity >= Severity::Loss) {
        found.add(it.kind, &it.subject, &it.text);
    }
    let compared = source.check(&mut found);
    findings::print_grouped(&found, console)?;
    let (compared, is_complete) = (compared?, found.severity() < Severity::Loss);
    let absent = found.all().iter().filter(|it| it.kind == FindingKind::NotOnNode);
    let names = compared.iter().map(PartitionId::name);
    let examined: BTreeSet<_> = names.chain(absent.map(|it| it.subject.clone())).collect();
    let skipped = source.partitions().iter().filter(|it| !examined.contains(&it.name())).count();
    let count = compared.len() as u64;
    let result = if is_complete { "complete" } else { "incomplete" };
    if args.json {
        let all: Value = found.all().iter().map(findings::object).collect();
        let object =
            json!({ "result": result, "partitions": count, "skipped": skipped, "findings": all });
        console.print(format_args!("{object}\n"));
    } else {
        let count = Count(count, "partition");
        console
            .print(format_args!("{result}: compared {count} with the backup; {skipped} skipped\n"));
    }
    Ok(())
}
