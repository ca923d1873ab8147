//! Prints findings and the summary as text or JSON.

use std::path::Path;

use alluvium_log_manager::repair::{FindingKind, Severity, VerifyEvent, VerifySummary};
use anstyle::{AnsiColor, Style};
use serde_json::json;

use crate::console::Console;
use crate::error::CliError;
use crate::readable::{Bytes, Count};

/// A kind of finding, in a local file or in a bucket.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    pub(super) code: &'static str,
    pub(super) severity: Severity,
    pub(super) meaning: &'static str,
    pub(super) advice: &'static str,
}

impl From<FindingKind> for Kind {
    fn from(it: FindingKind) -> Self {
        Self {
            code: it.code(),
            severity: it.severity(),
            meaning: it.meaning(),
            advice: it.advice(),
        }
    }
}

/// The report on standard output.
pub(super) struct Report<'c> {
    is_json: bool,
    pub(super) console: &'c mut Console,
}

impl<'c> Report<'c> {
    pub(super) fn new(is_json: bool, console: &'c mut Console) -> Self {
        Self { is_json, console }
    }

    /// Prints an event immediately, so that a long run shows findings as they occur.
    pub(super) fn event(&mut self, event: &VerifyEvent) -> Result<(), CliError> {
        match event {
            VerifyEvent::Failure(error) => self.console.failure(error),
            VerifyEvent::Finding(it) => self.finding(it.kind.into(), &it.path, it.byte, &it.detail),
            _ => Ok(()),
        }
    }

    pub(super) fn finding(
        &mut self,
        kind: Kind,
        path: &Path,
        byte: Option<u64>,
        detail: &str,
    ) -> Result<(), CliError> {
        if kind.severity == Severity::Damage {
            self.console.mark_corrupt();
        }
        if self.is_json {
            self.json(kind, path, byte, detail);
        } else {
            self.text(kind, path, byte, detail);
        }
        self.console.flush()
    }

    fn json(&mut self, kind: Kind, path: &Path, byte: Option<u64>, detail: &str) {
        let object = json!({
            "severity": kind.severity.name(),
            "kind": kind.code,
            "path": path.display().to_string(),
            "byte": byte,
            "detail": detail,
            "meaning": kind.meaning,
            "advice": kind.advice,
        });
        self.console.print(format_args!("{object}\n"));
    }

    fn text(&mut self, kind: Kind, path: &Path, byte: Option<u64>, detail: &str) {
        let colour = match kind.severity {
            Severity::Damage => AnsiColor::Red.on_default().bold(),
            _ => AnsiColor::Yellow.on_default(),
        };
        let (style, dim) = (self.console.style(colour), self.console.style(Style::new().dimmed()));
        let (name, code) = (kind.severity.name(), kind.code);
        self.console.print(format_args!("{style}{name} {code}{style:#} {}", path.display()));
        if let Some(byte) = byte {
            self.console.print(format_args!(", byte {byte}"));
        }
        self.console.print(format_args!("\n  {detail}\n"));
        for line in crate::readable::wrap(kind.advice, 96) {
            self.console.print(format_args!("  {dim}{line}{dim:#}\n"));
        }
    }

    /// Prints the summary.
    pub(super) fn finish(&mut self, summary: &VerifySummary) {
        let VerifySummary { partitions, segments, batches, records, bytes, .. } = *summary;
        let VerifySummary { damage, notes, failures, elapsed, .. } = *summary;
        if self.is_json {
            let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
            let object = json!({ "summary": {
                "partitions": partitions, "segments": segments, "batches": batches,
                "records": records, "bytes": bytes, "damage": damage, "notes": notes,
                "failures": failures, "elapsed_ms": elapsed_ms,
            }});
            return self.console.print(format_args!("{object}\n"));
        }
        let verdict = match (damage, failures) {
            (0, 0) => "valid".to_owned(),
            (0, _) => format!("{failures} unreadable"),
            (_, 0) => format!("{damage} damaged"),
            (_, _) => format!("{damage} damaged, {failures} unreadable"),
        };
        let notes = if notes > 0 { format!(", {}", Count(notes, "note")) } else { String::new() };
        self.console.print(format_args!(
            "{verdict}{notes}: {}, {}, {}, {}, {} in {:.1} s\n",
            Count(partitions, "partition"),
            Count(segments, "segment"),
            Count(batches, "batch"),
            Count(records, "record"),
            Bytes(bytes),
            elapsed.as_secs_f64()
        ));
    }
}
