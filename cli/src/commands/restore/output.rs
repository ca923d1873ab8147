//! Prints each file and partition when it is restored.

use std::path::Path;

use alluvium_log_manager::node::with_causes;
use alluvium_log_manager::repair::install::Installer;
use alluvium_tiered::archive::{
    ArchivedLog, FindingKind, Findings, RestoreObserver, RestoreSource, RestoredPartition,
};
use serde_json::json;

use super::{RestoreArgs, positions};
use crate::console::Console;
use crate::progress::Progress;
use crate::readable::Bytes;

pub(super) struct Output<'a> {
    pub(super) args: &'a RestoreArgs,
    pub(super) source: &'a RestoreSource,
    pub(super) progress: Progress,
    pub(super) console: &'a mut Console,
}

impl Output<'_> {
    fn line(&mut self, object: &serde_json::Value, text: String) {
        let line = if self.args.json { object.to_string() } else { text };
        self.console.print(format_args!("{line}\n"));
        // The console holds output errors until the restore has ended.
        drop(self.progress.suspend(|| self.console.flush()));
    }
}

impl RestoreObserver for Output<'_> {
    fn file(&mut self, path: &Path) {
        let (path, args) = (path.display().to_string(), self.args);
        self.line(
            &json!({ "file": path, "dry_run": args.dry_run }),
            format!("{path}: {}", args.verb()),
        );
    }

    fn progress(&mut self, bytes: u64) {
        self.progress.advance(bytes);
    }

    fn partition(&mut self, log: &ArchivedLog, restored: &RestoredPartition) {
        let RestoredPartition { plan, offsets, bytes, summary, .. } = restored;
        let (out, begin, end) = (plan.path.display().to_string(), offsets.start, offsets.end);
        let object = json!({
            "partition": out, "url": log.url(), "dry_run": self.args.dry_run,
            "topic_id": plan.topic_id.map(|id| id.to_string()),
            "begin": begin.get(), "end": end.get(), "bytes": bytes,
            "downloaded_bytes": summary.downloaded_bytes, "already_restored": summary.was_complete,
            "generation": log.generation().map(|it| it.0), "topic_config": log.topic().config,
            "notes": plan.notes,
        });
        let verb = if summary.was_complete { "an earlier run restored" } else { self.args.verb() };
        self.line(&object, format!("{out}: {verb} offsets {begin} to {end}, {}", Bytes(*bytes)));
    }

    fn finish(&mut self, installer: &Installer, restored: &[RestoredPartition]) -> Findings {
        let mut findings = Findings::default();
        if let Err(error) = positions::restore(self.source, restored, installer, &mut findings) {
            findings.add(FindingKind::Failed, "", with_causes(&error));
        }
        findings
    }
}
