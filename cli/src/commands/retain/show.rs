//! The output of `retain`.

use std::collections::BTreeMap;

use alluvium_log_manager::node::Node;
use alluvium_log_manager::retention::{
    RetentionFinding, RetentionRule, RetentionVerdict, SegmentFate,
};
use alluvium_record_format::{Offset, Timestamp};
use serde_json::{Value, json};

use super::rules::{Exemption, Rules};
use super::{Decision, RetainArgs};
use crate::console::Console;
use crate::readable::{Bytes, Count, Span, Time};

/// Prints the deleted segments and the reasons for keeping the others.
pub(super) fn decision(
    decision: &Decision<'_>,
    node: &Node,
    args: &RetainArgs,
    console: &mut Console,
) {
    let topic = decision.partition.topic();
    let log = node.metadata_log().filter(|log| log.image().topic(topic).is_some());
    let own = log.map(|log| log.image().topic_configs(topic));
    if args.json {
        return console.print(format_args!("{}\n", object(decision, own, args.dry_run)));
    }
    let (count, bytes) = dropped(decision);
    let name = decision.partition.path.display();
    let segments = Count(decision.plan.segments.len() as u64, "segment");
    console.print(format_args!("{name}: {segments}, "));
    match (count, args.dry_run) {
        (0, _) => console.print(format_args!("nothing to delete\n")),
        (_, dry) => {
            let verb = if dry { "would delete" } else { "deleted" };
            let from = decision.new_start();
            let bytes = Bytes(bytes);
            console.print(format_args!("{verb} {count} ({bytes}); log start {from}\n"));
        }
    }
    match decision.rules.exemption {
        Some(Exemption::Tiered) => console.print(format_args!(
            "  tiered: retention is left to the broker, which knows what has been uploaded\n"
        )),
        None if !args.explain || own.is_none() => {}
        None => {
            console.print(format_args!("  topic overrides:"));
            let own = own.into_iter().flatten();
            let texts: Vec<_> = own.map(|(key, value)| format!(" {key}={value}")).collect();
            let texts = if texts.is_empty() { " none".to_owned() } else { texts.join(",") };
            console.print(format_args!("{texts}\n"));
        }
        Some(Exemption::InCheckpoint) => console.print(format_args!(
            "  treated as compacted: listed in cleaner-offset-checkpoint (override with --set \
             cleanup.policy=delete)\n"
        )),
        Some(Exemption::Internal) => console.print(format_args!(
            "  treated as compacted: internal topic (override with --set cleanup.policy=delete)\n"
        )),
    }
    if args.explain && decision.rules.exemption.is_none() {
        unapplied_limits(&decision.rules, console);
    }
    for segment in &decision.plan.segments {
        if args.explain || segment.dropped_by().is_some() {
            fate(segment, decision, args, console);
        }
    }
    if args.dry_run {
        decision.changes.print(true, console);
    }
}

fn unapplied_limits(rules: &Rules, console: &mut Console) {
    if !rules.config.cleanup_policy().deletes() {
        console.print(format_args!(
            "  no limit applies: the effective cleanup.policy does not include delete\n"
        ));
    } else if let Some(time) = rules.unapplied_retention_ms.map(Span) {
        console.print(format_args!(
            "  retention.ms is unconfirmed and not applied; a running log may still delete \
             records after {time} (confirm with --set)\n"
        ));
    }
}

fn fate(segment: &SegmentFate, decision: &Decision<'_>, args: &RetainArgs, console: &mut Console) {
    let (base, bytes) = (segment.base_offset, Bytes(segment.size_bytes.into()));
    let verb = match (segment.dropped_by(), args.dry_run) {
        (None, _) => "kept",
        (Some(_), true) => "would be deleted",
        (Some(_), false) => "deleted",
    };
    console.print(format_args!("  segment {base} ({bytes}) {verb}\n"));
    for verdict in &segment.verdicts {
        if args.explain || verdict.drops() {
            let text = reason(verdict, decision.state.high_watermark);
            console.print(format_args!("    {:<15}  {text}\n", setting(verdict.rule)));
        }
    }
}

/// Describes one rule's verdict.
fn reason(verdict: &RetentionVerdict, high_watermark: Offset) -> String {
    let text = match verdict.finding {
        RetentionFinding::AboveHighWatermark { end, .. } => {
            format!("ends at {end}, above the high watermark {high_watermark}")
        }
        RetentionFinding::InTransaction { first_offset, .. } => {
            format!(
                "the transaction at offset {first_offset} is open, or has not expired as a whole"
            )
        }
        RetentionFinding::EmptyActive => "the active segment is empty".to_owned(),
        RetentionFinding::Off => "no limit".to_owned(),
        RetentionFinding::Starts { next: None, .. } => "the active segment".to_owned(),
        RetentionFinding::Starts { next: Some(next), log_start, .. } => {
            let relation = if next <= log_start { "at or below" } else { "above" };
            format!("the next segment begins at {next}, {relation} the log start {log_start}")
        }
        RetentionFinding::Holds { rest_bytes, keep_bytes, .. } => {
            let (rest, keep) = (rest_bytes.unwrap_or(0), keep_bytes);
            let relation = if verdict.finding.lets_go() { "at least" } else { "less than" };
            format!("{rest} bytes would remain, {relation} the limit of {keep}")
        }
        RetentionFinding::Ages { largest, is_of_file, keep_ms, now, .. } => {
            age(largest, is_of_file, keep_ms, now)
        }
        other => format!("{other:?}"),
    };
    match verdict.behind {
        Some(base) => format!("{text}; this rule stops at segment {base}"),
        None => text,
    }
}

fn age(largest: Timestamp, is_of_file: bool, keep_ms: u64, now: Timestamp) -> String {
    let what = if is_of_file { "last modified" } else { "largest timestamp" };
    let time = Time(largest.get());
    let age = now.get().saturating_sub(largest.get());
    let Ok(age) = u64::try_from(age) else {
        let ahead = Span(now.get().abs_diff(largest.get()));
        return format!("{what} {time}, {ahead} in the future");
    };
    let (past, keep) = (Span(age), Span(keep_ms));
    if age > keep_ms {
        return format!("{what} {time}, {past} ago: older than {keep}");
    }
    let until = i64::try_from(keep_ms).unwrap_or(i64::MAX).saturating_add(largest.get());
    let until = Time(until.saturating_add(1));
    format!("{what} {time}, {past} ago: not older than {keep} until {until}")
}

fn setting(rule: RetentionRule) -> &'static str {
    match rule {
        RetentionRule::LogStart => "log start",
        RetentionRule::Size => "retention.bytes",
        RetentionRule::Time => "retention.ms",
        _ => "another rule",
    }
}

fn dropped(decision: &Decision<'_>) -> (usize, u64) {
    let bytes = decision.plan.dropped().map(|fate| u64::from(fate.size_bytes)).sum();
    (decision.plan.dropped().count(), bytes)
}

fn object(decision: &Decision<'_>, own: Option<&BTreeMap<String, String>>, dry_run: bool) -> Value {
    let (count, bytes) = dropped(decision);
    let segments: Vec<_> = decision
        .plan
        .segments
        .iter()
        .map(|fate| {
            let verdicts: Vec<_> = fate
                .verdicts
                .iter()
                .map(|verdict| {
                    json!({
                        "rule": setting(verdict.rule),
                        "drops": verdict.drops(),
                        "reason": reason(verdict, decision.state.high_watermark),
                        "largest_timestamp": match verdict.finding {
                            RetentionFinding::Ages { largest, .. } => Some(largest.get()),
                            _ => None,
                        },
                        "behind": verdict.behind.map(Offset::get),
                    })
                })
                .collect();
            json!({
                "base_offset": fate.base_offset.get(), "bytes": fate.size_bytes,
                "dropped_by": fate.dropped_by().map(setting), "rules": verdicts,
            })
        })
        .collect();
    json!({
        "partition": decision.partition.path.display().to_string(), "dry_run": dry_run,
        "log_start_offset": decision.state.log_start_offset.get(),
        "new_log_start_offset": decision.new_start().get(),
        "log_end_offset": decision.state.log_end_offset.get(),
        "high_watermark": decision.state.high_watermark.get(),
        "taken_for_compacted":
            matches!(decision.rules.exemption, Some(Exemption::InCheckpoint | Exemption::Internal)),
        "topic_settings": own, "changes": decision.changes.lines(),
        "tiered": decision.rules.exemption == Some(Exemption::Tiered),
        "dropped_segments": count, "dropped_bytes": bytes, "segments": segments,
    })
}
