//! Carries out a plan: the node's files, the partitions, and then the groups' commits.

use std::collections::BTreeSet;

use alluvium_log_manager::node::{LogDir, MetadataLog};
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::{Incoming, InstallError, Installer, Locking};
use alluvium_log_manager::tasks::{Clock, SystemClock};
use alluvium_recovery::CheckpointKind;
use alluvium_segment::files;

use super::marker::{Markers, OTHER_STEPS};
use super::stale::STALE;
use super::step::{Action, Step};
use super::{NextStep, RestoreObserver, RestorePlan, RestoreReport, RestoredPartition, node};
use crate::archive::FindingKind::{
    Adapted, Failed, NodeMismatch, NotCarriedOver, Retention, Unchecked, Unfinished,
};
use crate::archive::identity::cluster_of;
use crate::archive::{ExistingPartition, Findings, Restore, Result, Severity, node_files};

/// `ConfigResource.Type.GROUP` in Kafka.
const GROUP_RESOURCE: i8 = 32;

impl RestorePlan<'_> {
    /// Reports what [`execute`](Self::execute) would restore. Writes nothing.
    pub fn dry_run(
        mut self,
        observer: &mut dyn RestoreObserver,
        findings: &mut Findings,
    ) -> Result<RestoreReport> {
        if let Some(run) = node::whole_run(self.source).filter(|_| !self.is_refused()) {
            run.verify_node_files(self.source.locations[0].bucket())?;
            self.files.paths.iter().for_each(|it| observer.file(it));
        }
        let mut restore = self.open(Locking::Never)?;
        let mut report = self.install_all(&mut restore, observer, findings);
        self.advise(restore.installer(), &mut report, findings)?;
        Ok(report)
    }

    /// Restores the partitions, unless the plan has a refusal. Adds the plan's findings too.
    ///
    /// Decides again once the destination is locked. A partition that fails is a finding, and a
    /// marker then keeps brokers away until another restore has finished the work.
    pub fn execute(
        mut self,
        observer: &mut dyn RestoreObserver,
        findings: &mut Findings,
    ) -> Result<RestoreReport> {
        if self.is_refused() {
            return self.dry_run(observer, findings);
        }
        let mut markers = Markers::new(&self.source.ids, self.replaces());
        self.restore_files(&mut markers, observer)?;
        let mut restore = self.open(Locking::Always)?;
        for dir in restore.installer().node().log_dirs() {
            markers.add(dir.path())?;
        }
        self.decide(&restore)?;
        let mut report = self.install_all(&mut restore, observer, findings);
        let installer = restore.installer();
        match self.finish(installer, &mut report, observer, findings) {
            Ok(is_done) => markers.settled.extend(is_done.then(|| OTHER_STEPS.into())),
            Err(error) => findings.add_error(&error),
        }
        self.settle(installer, &report, &mut markers, findings);
        let has_changed = !self.files.paths.is_empty() || !report.restored.is_empty();
        markers.finish(has_changed, findings).unwrap_or_else(|error| findings.add_error(&error));
        self.advise(installer, &mut report, findings)?;
        if !report.next_steps.contains(&NextStep::Repeat) {
            restore.finish()?;
        }
        Ok(report)
    }

    fn replaces(&self) -> bool {
        self.source.options.existing == ExistingPartition::Replace
    }

    fn is_refused(&self) -> bool {
        self.findings().severity() == Severity::Refusal
    }

    fn restore_files(
        &self,
        markers: &mut Markers,
        observer: &mut dyn RestoreObserver,
    ) -> Result<()> {
        let Some(run) = node::whole_run(self.source).filter(|_| !self.files.paths.is_empty())
        else {
            return Ok(());
        };
        run.create_log_dirs(&self.dirs)?;
        let locks: Vec<_> =
            self.dirs.iter().map(|dir| LogDir::new(dir).lock()).collect::<Result<_, _>>()?;
        self.dirs.iter().try_for_each(|dir| markers.add(dir))?;
        if self.files.replaces {
            run.verify_node_files(self.source.locations[0].bucket())?;
            node_files::set_aside(&self.dirs)?;
        }
        drop(locks);
        for path in run.restore_node_files(self.source.locations[0].bucket(), &self.dirs, false)? {
            observer.file(&path);
        }
        Ok(())
    }

    fn install_all(
        &mut self,
        restore: &mut Restore,
        observer: &mut dyn RestoreObserver,
        findings: &mut Findings,
    ) -> RestoreReport {
        let is_refused = self.is_refused();
        findings.append(self.findings());
        let times = self
            .steps
            .iter()
            .filter_map(|it| it.time)
            .chain(self.source.run().map(|it| it.started));
        let backup_times = times.clone().min().zip(times.max()).map(|it| it.0..=it.1);
        let mut report =
            RestoreReport { backup_times, failed: self.unreadable.clone(), ..Default::default() };
        for step in &mut self.steps {
            let id = step.log.id.clone();
            match step.action {
                Action::Install if !is_refused => {
                    match install(step, restore, observer, findings) {
                        Ok(restored) => report.restored.push(restored),
                        Err(error) => {
                            findings.add_error(&error);
                            report.failed.push(id);
                        }
                    }
                }
                Action::Keep(_) | Action::Skip(..) => report.skipped.push(id),
                Action::Install | Action::AwaitTopic | Action::Fail => report.failed.push(id),
            }
        }
        report
    }

    /// Corrects the commits, and checks the node. Returns false if the observer has failed.
    fn finish(
        &self,
        installer: &Installer,
        report: &mut RestoreReport,
        observer: &mut dyn RestoreObserver,
        findings: &mut Findings,
    ) -> Result<bool> {
        let (source, mut is_done) = (self.source, true);
        let plans: Vec<_> = report.restored.iter().map(|it| it.plan.clone()).collect();
        if !plans.is_empty() {
            let is_new = (installer.is_kafka() || installer.node().node_id().is_some())
                && plans.iter().any(|it| it.has_new_id);
            let saved =
                is_new.then(|| source.groups_of(&source.user_ids(), false, findings)).transpose();
            let saved = findings.tolerate(saved)?.flatten().unwrap_or_default();
            report.commits = installer.align_commits(&plans, &saved)?;
            let own = observer.finish(installer, &report.restored);
            is_done = own.severity() < Severity::Failure;
            findings.append(own);
        }
        if let Some(run) = node::whole_run(source) {
            let kept = self.steps.iter().filter_map(|it| match &it.action {
                Action::Keep(path) => Some(path),
                _ => None,
            });
            node::check(run, installer, &report.restored, &kept.collect::<Vec<_>>(), findings)?;
        }
        Ok(is_done)
    }

    /// Collects the partitions that need not keep a broker away.
    fn settle(
        &self,
        installer: &Installer,
        report: &RestoreReport,
        markers: &mut Markers,
        findings: &mut Findings,
    ) {
        let existing = report.failed.iter().filter(|id| {
            let plan = installer.plan(&Incoming::new(&id.topic, id.partition));
            !self.replaces() && matches!(plan, Err(InstallError::Exists(_)))
        });
        // Creating a topic needs a running broker.
        let waiting = self.steps.iter().filter(|it| it.action == Action::AwaitTopic);
        for id in waiting.map(|it| &it.log.id).chain(existing).chain(&report.skipped) {
            markers.settle(id, self.replaces());
        }
        for id in &report.skipped {
            if !self.replaces() && markers.awaits_replacement(id) {
                findings.add(Failed, id.name(), "its replacement is unfinished; pass --replace");
            }
        }
        let late =
            self.steps.iter().filter(|it| it.deadline.is_some_and(|it| it <= SystemClock.now()));
        let late: BTreeSet<_> = late.map(|it| &it.log.id).collect();
        for RestoredPartition { id, .. } in &report.restored {
            if late.contains(id) {
                let text = format!("the restore took too long: {STALE}; delete its directory");
                findings.add(NodeMismatch, id.name(), text);
            } else {
                markers.settle(id, true);
            }
        }
    }

    /// Reports what only the running cluster can restore, and lists the next steps.
    fn advise(
        &self,
        installer: &Installer,
        report: &mut RestoreReport,
        findings: &mut Findings,
    ) -> Result<()> {
        let (source, restored) = (self.source, &report.restored);
        let renamed = restored.iter().filter(|it| it.plan.has_new_id && installer.is_kafka());
        let renamed: Vec<_> = renamed.map(|it| &it.id).collect();
        let mut has_groups = report_commits(report, findings);
        if !renamed.is_empty() {
            let groups = source.share_groups_of(&renamed, findings);
            for group in findings.tolerate(groups)?.unwrap_or_default().keys() {
                let text = "it would skip its backlog; `restore --print commits` sets its start";
                findings.add(NotCarriedOver, format!("share group {group:?}"), text);
                has_groups = true;
            }
            self.report_cluster_state(installer, findings);
        }
        let has_limit = source.options.settings.iter().any(|it| it.0.starts_with("retention."));
        if !has_limit && restored.iter().any(|it| it.plan.path.join(files::STORED_CONFIG).exists())
        {
            let advice = if restored
                .iter()
                .any(|it| source.run_of(&it.id).is_none_or(|it| it.node_id.is_some()))
            {
                "Kafka applies the topic's own, so check retention.ms before you start it"
            } else {
                "set retention.ms or retention.bytes again if they need one"
            };
            findings.add(
                Retention,
                self.dirs[0].display(),
                format!("the restored logs have no retention limit; {advice}"),
            );
        }
        let image = installer.node().metadata_log().map(MetadataLog::image);
        let mut assigned =
            renamed.iter().filter_map(|id| image?.topic(&id.topic)?.partition(id.partition));
        let has_failed = !report.failed.is_empty()
            || findings.severity() >= Severity::Failure
            || findings.has(Unfinished);
        let steps = [
            (NextStep::CreateTopics, self.steps.iter().any(|it| it.action == Action::AwaitTopic)),
            (NextStep::Repeat, has_failed),
            (NextStep::RestoreOtherReplicas, assigned.any(|it| it.replicas.len() > 1)),
            (NextStep::Start, !has_failed),
            (NextStep::SetOffsets, has_groups),
            (
                NextStep::RewindGroups,
                restored.iter().any(|it| it.plan.is_only_copy && !it.plan.has_new_id),
            ),
        ];
        report.next_steps.extend(steps.into_iter().filter(|it| it.1).map(|it| it.0));
        let deadline = self.steps.iter().filter_map(|it| it.deadline).min();
        report
            .next_steps
            .extend(deadline.filter(|_| !restored.is_empty()).map(NextStep::CatchUpBy));
        Ok(())
    }

    /// Names the settings that the old cluster had, if the destination is another one.
    fn report_cluster_state(&self, installer: &Installer, findings: &mut Findings) {
        let cluster = cluster_of(installer.node());
        let is_other = self.steps.iter().any(|it| it.incoming.cluster_id != cluster);
        let Some(old) = self.source.image().filter(|_| is_other) else { return };
        let kinds = [
            ("ACLs", old.has_acls()),
            ("SCRAM credentials", old.has_scram_credentials()),
            ("group configs", old.configured(GROUP_RESOURCE).next().is_some()),
            ("client quotas", old.has_client_quotas()),
        ];
        for (subject, _) in kinds.into_iter().filter(|it| it.1) {
            findings.add(
                NotCarriedOver,
                subject,
                "they stay with the old cluster; create them again",
            );
        }
    }
}

/// Returns whether a group still needs its offsets from the backup.
fn report_commits(report: &RestoreReport, findings: &mut Findings) -> bool {
    let renamed = report.restored.iter().filter(|it| it.plan.has_new_id);
    let (renamed, mut is_needed): (BTreeSet<_>, _) =
        (renamed.map(|it| &*it.id.topic).collect(), false);
    for change in &report.commits {
        if change.is_applied {
            findings.add(Adapted, &change.partition, change);
        } else if renamed.contains(change.partition.topic()) {
            let text =
                "only the running cluster can set its offsets; see `restore --print commits`";
            findings.add(NotCarriedOver, format!("group {:?}", change.group), text);
            is_needed = true;
        } else {
            findings.add(Unchecked, &change.partition, change);
        }
    }
    is_needed
}

fn install(
    step: &mut Step,
    restore: &mut Restore,
    observer: &mut dyn RestoreObserver,
    findings: &mut Findings,
) -> Result<RestoredPartition> {
    let log = &mut step.log;
    let (summary, plan) = restore.install(log, &step.incoming, &mut |it| observer.progress(it))?;
    let (name, installer) = (log.name(), restore.installer());
    let metadata = installer.node().metadata_log().filter(|it| it.problems().is_empty());
    let is_unlisted =
        installer.is_kafka() && metadata.is_none_or(|it| it.image().topic(&log.id.topic).is_none());
    for note in &plan.notes {
        findings.add(if is_unlisted { Unchecked } else { Adapted }, &name, note);
    }
    if let Some(old) = &plan.set_aside {
        let text = format!("the old partition is now {}; delete it when done", old.display());
        findings.add(Adapted, &name, text);
    }
    if plan.topic_id.is_none() && plan.path.with_file_name(files::META_PROPERTIES).exists() {
        findings.add(
            Unchecked,
            &name,
            "no topic ID, which a KRaft broker needs; see --set-topic-id",
        );
    }
    let (mut offsets, mut bytes) = (log.offsets(), log.size_bytes());
    if summary.was_complete || !restore.is_dry_run {
        let partition = Partition::read(&plan.path)?;
        let first = partition.logs().next().map(|it| it.0.base);
        let stored = partition.checkpoint(CheckpointKind::LogStart)?.max(first).unwrap_or_default();
        // The checkpoints get the entries of this run when it ends.
        let start = if summary.was_complete { stored } else { stored.max(offsets.start) };
        let ends = partition.log_end(start)?;
        (offsets, bytes) = (start..ends.end, partition.logs().map(|it| it.1.bytes).sum());
        for (producer, first) in ends.open {
            let text = format!(
                "an open transaction of producer {producer} blocks read_committed at offset {first}"
            );
            findings.add(Unchecked, &name, text);
        }
    }
    let restored = RestoredPartition { id: log.id.clone(), plan, offsets, bytes, summary };
    observer.partition(log, &restored);
    Ok(restored)
}
