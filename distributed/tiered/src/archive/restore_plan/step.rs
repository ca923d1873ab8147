//! Decides what a restore does with one partition.

use std::path::PathBuf;

use alluvium_log_manager::metadata::InternalLog;
use alluvium_log_manager::repair::Partition;
use alluvium_log_manager::repair::install::{Incoming, InstallError, Installer};
use alluvium_log_manager::{LogConfig, Timestamp};
use alluvium_segment::files;

use super::node;
use super::risks::{Risks, may_lack_values, rolled_back_from};
use crate::PartitionId;
use crate::archive::FindingKind::{
    self, Adapted, CompactedPastLimit, Corrupt, NotCarriedOver, OtherRestore, RolledBack,
    ShorterCopy, Skipped, SourceLoss, UnprovenDeletion,
};
use crate::archive::facts::{Unknown, stored_topic_id};
use crate::archive::restore::{OTHER_RESTORE, is_same_restore};
use crate::archive::{ArchivedLog, ExistingPartition, Findings, Restore, RestoreSource, Result};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Install,
    /// The node's own replica at this path has survived.
    Keep(PathBuf),
    /// The partition is left out for this reason.
    Skip(FindingKind, String),
    /// The destination's cluster lacks the topic.
    AwaitTopic,
    Fail,
}

/// One partition of a plan.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) log: ArchivedLog,
    pub(super) config: LogConfig,
    /// When the copy was made.
    pub(super) time: Option<Timestamp>,
    /// Whether a limit ends the log before its backup does.
    pub(super) is_rewound: bool,
    /// The findings that matter only if the partition is wanted.
    of_copy: Findings,
    pub(super) incoming: Incoming,
    pub(super) action: Action,
    /// Whether the partition will catch up from another replica.
    pub(super) has_leader: bool,
    /// The time by which it must have caught up.
    pub(super) deadline: Option<Timestamp>,
    pub(super) findings: Findings,
}

impl Step {
    pub(super) fn open(source: &RestoreSource, id: &PartitionId) -> Result<Self> {
        let (options, origin, mut of_copy) =
            (&source.options, source.origin(id), Findings::default());
        let mut log = origin.log(id, &mut of_copy)?;
        let (config, end, name) = (log.config(&options.settings)?, log.offsets().end, log.name());
        for error in log.ignore_indexes() {
            of_copy.add(Adapted, &name, format!("{error}; its indexes are rebuilt"));
        }
        let last_segment = log.extents().last().map(|it| it.base);
        options.limit(&mut log, &mut of_copy)?;
        let is_rewound = log.offsets().end < end;
        if is_rewound && config.cleanup_policy().compacts() {
            let is_proven = !may_lack_values(&log, last_segment)?;
            let text = "values that were compacted before this backup are absent; see --run";
            of_copy.add(if is_proven { Adapted } else { CompactedPastLimit }, &name, text);
        }
        for loss in log.losses() {
            of_copy.add(SourceLoss, &name, format!("{loss}; see `alluvium runs`"));
        }
        if log.has_unproven {
            let text = "keys have vanished between two runs, and may be lost rather than deleted; \
                        the bucket's *.unproven.log objects or older generations have their records";
            of_copy.add(UnprovenDeletion, &name, text);
        }
        // A run confirms an unchanged generation.
        let time = log.generation().map(|(number, created)| {
            origin
                .run_of(id)
                .filter(|it| it.1.generation == number)
                .map_or(created, |it| it.0.started)
        });
        if let Some(offset) = origin.run_of(id).and_then(|it| rolled_back_from(&log, it.0)) {
            let text = format!(
                "the log ended at offset {offset} in its last backup, but older uploads continue \
                 it; --run latest leaves them out"
            );
            of_copy.add(RolledBack, name, text);
        }
        let (incoming, action, findings) =
            (log.incoming(&config), Action::Fail, Findings::default());
        Ok(Self {
            log,
            config,
            time,
            is_rewound,
            of_copy,
            incoming,
            action,
            has_leader: false,
            deadline: None,
            findings,
        })
    }

    /// Replaces the decision by one for the destination as `restore` sees it.
    pub(super) fn decide(&mut self, dirs: &[PathBuf], restore: &Restore, risks: &mut Risks<'_>) {
        (self.findings, self.has_leader, self.deadline) = Default::default();
        self.action = self.choose(dirs, restore, risks).unwrap_or_else(|error| {
            self.findings.add_error(&error);
            Action::Fail
        });
        match &self.action {
            Action::Install | Action::Fail => self.findings.append(self.of_copy.clone()),
            Action::Skip(kind, reason) => self.findings.add(*kind, self.log.name(), reason),
            Action::Keep(_) | Action::AwaitTopic => {}
        }
    }

    fn choose(
        &mut self,
        dirs: &[PathBuf],
        restore: &Restore,
        risks: &mut Risks<'_>,
    ) -> Result<Action> {
        let (source, log) = (risks.source, &self.log);
        let (options, is_resumed) = (&source.options, restore.has_restored(log)?);
        let (installer, incoming) = (restore.installer(), &mut self.incoming);
        *incoming = log.incoming(&self.config);
        incoming.new_topic_id = options.new_topic_id;
        let is_named = options.only.as_ref().is_none_or(|it| it.contains(&log.name()));
        incoming.replace = is_named && options.existing == ExistingPartition::Replace;
        let (node, existing) = (installer.node(), installer.find(&incoming.name)?);
        let has_topic_file = dirs[0].join(files::BROKER_TOPICS).exists();
        let is_listed =
            node.metadata_log().and_then(|it| it.image().topic(&log.id.topic)).is_some();
        if (installer.is_kafka() || has_topic_file)
            && !(is_listed || existing.is_some())
            && source.is_deleted(&log.id)
        {
            return Ok(Action::Skip(NotCarriedOver, "skipped: the topic was deleted".into()));
        }
        if options.whole_node {
            let listed = source.origin(&log.id).run_of(&log.id).filter(|_| existing.is_none());
            incoming.log_dir = listed.and_then(|it| dirs.get(it.1.log_dir)).cloned();
            // The node's own files have the config, unless it was stored with the partition.
            let is_stored = log.topic().config.is_some_and(|it| !it.is_empty());
            incoming.config.take_if(|_| !is_stored || has_topic_file);
            let is_replicated =
                installer.is_kafka() && source.replica_count(log, node).is_ok_and(|it| it > 1);
            if let Some(path) = existing.filter(|_| !is_resumed)
                && node::keeps(
                    &path,
                    log,
                    (incoming, is_named),
                    (installer, is_replicated),
                    &mut self.findings,
                )?
            {
                return Ok(Action::Keep(path));
            }
        } else if let Some(path) = existing.filter(|_| has_topic_file) {
            // The standalone broker has the topic, and so its config and its ID.
            incoming.config.take_if(|_| options.settings.is_empty());
            let own = stored_topic_id(&path).filter(|it| Some(*it) != incoming.topic_id);
            let is_offsets = log.id.topic == InternalLog::ConsumerOffsets.topic();
            if is_offsets && own.is_some() && !incoming.replace && !options.names_topics() {
                let text =
                    "the broker has its own groups; `restore --print commits` sets their offsets";
                return Ok(Action::Skip(NotCarriedOver, text.into()));
            }
            incoming.new_topic_id = options.new_topic_id.or(own);
        }
        self.check_install(installer, risks, is_named, is_resumed)
    }

    /// Returns the action for a partition that the destination lacks, or that is to be replaced.
    fn check_install(
        &mut self,
        installer: &Installer,
        risks: &mut Risks<'_>,
        is_named: bool,
        is_resumed: bool,
    ) -> Result<Action> {
        let (source, log, incoming) = (risks.source, &self.log, &self.incoming);
        let (options, node, mut probe) = (&source.options, installer.node(), incoming.clone());
        probe.replace |= is_resumed;
        let plan = match installer.plan(&probe) {
            Ok(plan) => plan,
            Err(error) => return self.explain(error, risks),
        };
        if options.whole_node && plan.has_new_id && probe.topic_id.is_some() {
            if self.findings.require(self.log.name(), risks.continuity).is_none() {
                return Ok(Action::Fail);
            }
            let text = "skipped: the topic was deleted and created again after the backup";
            return Ok(Action::Skip(NotCarriedOver, text.into()));
        }
        self.findings.require(log.name(), source.topic_id(log, node, &plan.path));
        if !incoming.replace && is_same_restore(log, incoming, &plan.path) == Some(false) {
            self.findings.add(OtherRestore, log.name(), OTHER_RESTORE);
        }
        if source.has_moved(&log.id, &mut self.findings) {
            return Ok(Action::Fail);
        }
        if !(is_named || is_resumed) {
            return Ok(risks.leave_out(self, node));
        }
        if let Some(action) = risks.check_age(self, &plan, node, is_resumed) {
            return Ok(action);
        }
        if !self.log.problems.is_empty() {
            self.log.problems.iter().for_each(|it| self.findings.add_error(&it.1));
            let text =
                "not restored; --to-offset or --from-offset restores the records on one side";
            self.findings.add(Corrupt, self.log.name(), text);
            return Ok(Action::Fail);
        }
        risks.check_destination(self, &plan, installer)?;
        Ok(Action::Install)
    }

    /// Returns the action for a partition that the installer refuses.
    fn explain(&mut self, error: InstallError, risks: &Risks<'_>) -> Result<Action> {
        let (source, options) = (risks.source, &risks.source.options);
        // A new cluster has its own topics and assignments.
        let is_new = !options.whole_node && risks.continuity == Err(Unknown::CommonHistory);
        if matches!(error, InstallError::NotCreated(_) | InstallError::NotAssigned(..))
            && !is_new
            && self.findings.require(self.log.name(), risks.continuity).is_none()
        {
            return Ok(Action::Fail);
        }
        let is_one_of_many = !options.names_topics() || source.ids.len() > 1;
        let (kind, reason) = match error {
            InstallError::Exists(path) if options.existing == ExistingPartition::Skip => {
                let (own, saved) = (Partition::read(&path)?.end_offset()?, self.log.offsets().end);
                let shorter = format!(
                    "it has records, but ends at offset {own}, and the backup at {saved}; see \
                     --replace"
                );
                if own >= saved {
                    (Skipped, "it has records".into())
                } else {
                    (ShorterCopy, shorter)
                }
            }
            // The metadata log is copied last, so it lacks a topic that was deleted during the run.
            InstallError::NotCreated(_) if options.whole_node => {
                (NotCarriedOver, "the topic was deleted".into())
            }
            InstallError::NotCreated(_) => {
                self.findings.add_error(&error.into());
                return Ok(Action::AwaitTopic);
            }
            InstallError::NotAssigned(_, mut nodes) if is_one_of_many => {
                nodes.sort_unstable();
                (Skipped, format!("it is assigned to nodes {nodes:?}, not to this one"))
            }
            InstallError::Internal(_) if is_one_of_many => {
                (Skipped, "it holds the internal state of another cluster".into())
            }
            error => return Err(error.into()),
        };
        Ok(Action::Skip(kind, format!("skipped: {reason}")))
    }
}
