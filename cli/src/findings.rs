//! Prints the findings of the backup library.

use std::collections::{BTreeMap, BTreeSet};

use alluvium_tiered::archive::{Finding, FindingKind, Findings, Severity, some_of};
use serde_json::{Value, json};

use crate::console::Console;
use crate::error::CliError;

/// Prints a finding on standard error, and raises the exit code to its own.
pub(crate) fn print(finding: &Finding, console: &mut Console) -> Result<(), CliError> {
    console.raise_exit_code(finding.severity.exit_code());
    let label = match finding.severity {
        Severity::Detail | Severity::Omission => "note",
        Severity::Warning => "warning",
        _ => "error",
    };
    console.report(format_args!("alluvium: {label}: {finding}"))
}

/// Prints the findings, the worst last. Those that differ only in their subject share a line.
pub(crate) fn print_grouped(found: &Findings, console: &mut Console) -> Result<(), CliError> {
    let mut groups = BTreeMap::new();
    for (index, it) in found.all().iter().enumerate() {
        let group = groups.entry((it.severity, &it.text)).or_insert((index, it, BTreeSet::new()));
        group.2.insert(it.subject.as_str());
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|it| (it.1.severity, it.0));
    for (_, first, subjects) in groups {
        let (mut line, is_problem) = (first.clone(), first.severity >= Severity::Loss);
        line.subject =
            if is_problem { Vec::from_iter(subjects).join(", ") } else { some_of(subjects) };
        if is_problem && FindingKind::CHOICES.contains(&line.kind) {
            line.text = format!("{}; or pass --accept {}", line.text, line.kind.name());
        }
        print(&line, console)?;
    }
    Ok(())
}

/// Runs `work`, and prints its findings even if it fails.
pub(crate) fn printing<T, E: Into<CliError>>(
    console: &mut Console,
    work: impl FnOnce(&mut Findings) -> Result<T, E>,
) -> Result<T, CliError> {
    let mut findings = Findings::default();
    let result = work(&mut findings);
    findings.all().iter().try_for_each(|it| print(it, console))?;
    result.map_err(Into::into)
}

/// Returns a finding as JSON.
pub(crate) fn object(finding: &Finding) -> Value {
    json!({
        "kind": finding.kind.name(), "exit_code": finding.severity.exit_code(),
        "subject": finding.subject, "text": finding.text,
    })
}
