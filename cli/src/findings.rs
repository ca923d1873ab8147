//! Prints the findings of the backup library.

use alluvium_tiered::archive::{Finding, Findings};
use serde_json::{Value, json};

use crate::console::Console;
use crate::error::CliError;

/// Prints a finding on standard error, and raises the exit code to its own.
pub(crate) fn print(finding: &Finding, console: &mut Console) -> Result<(), CliError> {
    console.raise_exit_code(finding.severity.exit_code());
    console.report(format_args!("alluvium: {finding}"))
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
