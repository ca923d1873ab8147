//! Ends a restore with the backup's age, the totals and the next steps.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_log_manager::Timestamp;
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_tiered::PartitionId;
use alluvium_tiered::archive::{Finding, Findings, NextStep, RestoreReport, Severity};
use serde_json::{Value, json};

use super::RestoreArgs;
use crate::console::Console;
use crate::error::CliError;
use crate::readable::{Bytes, Count, Span, Time, some_of};
use crate::{findings, installed};

/// Prints the summary. With `--json`, its text is on standard error.
pub(super) fn print(
    report: &RestoreReport,
    run: Option<u32>,
    found: &Findings,
    args: &RestoreArgs,
    console: &mut Console,
) -> Result<(), CliError> {
    let [count, skipped, failed] =
        [report.restored.len(), report.skipped.len(), report.failed.len()];
    let bytes = report.restored.iter().map(|it| it.bytes).sum();
    let mut steps: Vec<_> = report.next_steps.iter().copied().filter_map(describe).collect();
    if found.severity() == Severity::Loss && failed == 0 {
        steps.insert(0, "decide whether the problems above are acceptable".into());
    }
    if args.dry_run && failed == 0 {
        steps.insert(0, "run the command without --dry-run".into());
    }
    if args.json && (run.is_some() || !report.commits.is_empty()) {
        let total = json!({
            "run": run, "partitions": count, "skipped": skipped, "failed": failed,
            "bytes": bytes, "dry_run": args.dry_run,
            "commits": report.commits.iter().map(installed::commit_object).collect::<Value>(),
            "backup_time": report.backup_times.as_ref().map(|it| it.start().get()),
            "findings": found.all().iter().map(findings::object).collect::<Value>(),
            "next_steps": steps,
        });
        console.print(format_args!("{}\n", json!({ "total": total })));
    }
    let of_run = run.map(|id| format!(" of run {id}")).unwrap_or_default();
    let (verb, count, bytes) = (args.verb(), Count(count as u64, "partition"), Bytes(bytes));
    let mut lines = vec![
        format!("backup: {}", age(report)),
        format!("{verb} {count}{of_run}, {bytes}; {skipped} skipped, {failed} failed"),
    ];
    let applied = report.commits.iter().filter(|it| it.is_applied).map(|it| &it.group);
    let groups = applied.collect::<BTreeSet<_>>().len() as u64;
    lines.extend((groups > 0).then(|| format!("set the offsets of {}", Count(groups, "group"))));
    lines.extend(omissions(report, found).map(|it| format!("not restored: {it}")));
    for (label, range) in [
        ("warnings", Severity::Warning..=Severity::Warning),
        ("problems", Severity::Loss..=Severity::Refusal),
    ] {
        let own = found.all().iter().filter(|it| range.contains(&it.severity));
        let kinds = some_of(own.map(|it| it.kind.name()).collect::<BTreeSet<_>>());
        lines.extend((!kinds.is_empty()).then(|| format!("{label} above: {kinds}")));
    }
    lines.extend(steps.iter().map(|it| format!("next: {it}")));
    if args.json {
        return console.report(format_args!("{}", lines.join("\n")));
    }
    console.print(format_args!("{}\n", lines.join("\n")));
    console.flush()
}

fn age(report: &RestoreReport) -> String {
    let Some(times) = &report.backup_times else { return "its age is unknown".into() };
    let show = |time: &Timestamp| {
        let age = SystemClock.now().get().saturating_sub(time.get());
        let direction = if age < 0 { "ahead of this clock" } else { "old" };
        format!("{}, {} {direction}", Time(time.get()), Span(age.unsigned_abs()))
    };
    if times.start() == times.end() {
        return show(times.start());
    }
    format!("from {}, to {}", show(times.start()), show(times.end()))
}

/// Returns one list of names for the failures, and one for each reason of an omission.
fn omissions(report: &RestoreReport, found: &Findings) -> impl Iterator<Item = String> {
    let mut lists = BTreeMap::<_, BTreeSet<_>>::new();
    for Finding { kind, subject, text, .. } in
        found.all().iter().filter(|it| it.severity == Severity::Omission)
    {
        lists.entry((*kind, text)).or_default().insert(subject);
    }
    let failed = some_of(report.failed.iter().map(PartitionId::name));
    let lists = lists.into_iter().map(|((kind, _), names)| {
        format!("{} ({})", some_of(names), kind.name().replace('-', " "))
    });
    [failed].into_iter().chain(lists).filter(|it| !it.is_empty())
}

fn describe(step: NextStep) -> Option<String> {
    let text = match step {
        NextStep::CreateTopics => "create the missing topics with `restore --print topics`",
        NextStep::Repeat => "resolve the problems above, and restore again",
        NextStep::RestoreOtherReplicas => "restore the same backups on the other brokers",
        NextStep::Start => "start the broker, or open the store",
        NextStep::CatchUpBy(time) => &format!(
            "the compacted replicas must be in sync by {}; otherwise, or if delete.retention.ms \
             was lowered since the backup, delete them, or deleted keys can return",
            Time(time.get())
        ),
        NextStep::SetOffsets => {
            "before the consumers run, set their offsets with `restore --print commits`"
        }
        NextStep::RewindGroups => {
            "before the producers resume, lower any group's offset that is past the end of an \
             unreplicated partition"
        }
        _ => return None,
    };
    Some(text.into())
}
