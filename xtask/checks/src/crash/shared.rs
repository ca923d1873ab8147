//! The workload in which many logs share the syncs of their creation, appends, resume points and
//! shutdown.

use alluvium_log_manager::hosting::parallel_map;
use alluvium_log_manager::{Log, NewLog};
use alluvium_recovery::TopicPartition;
use alluvium_recovery::journal::SHARED_SYNC_LOGS;
use anyhow::{Context, Result};
use testkit::block_on;

use super::logs::Logs;
use super::workload::{TOPICS, Workload};

/// The lowest seed that selects this workload.
pub(super) const FIRST_SEED: u64 = 1 << 40;

impl Workload {
    pub(super) fn share_syncs(&mut self, logs: &mut Logs) -> Result<()> {
        let manager = logs.manager.clone().context("the workload needs a manager")?;
        let new = NewLog::new().dir(self.root.join("a"));
        let idle = (0..).map(|it| TopicPartition::new("idle", it));
        let all = TOPICS.iter().map(|it| TopicPartition::new(*it, 0)).chain(idle);
        manager.get_or_create_all(all.take(SHARED_SYNC_LOGS).map(|it| (it, new.clone())))?;
        let written: Vec<_> = logs.all().iter().map(|it| it.serving().deferring_syncs()).collect();
        for log in &written {
            log.alter_config([("flush.messages", Some("1"))])?;
            self.mark(&format!("synced {}", log.name()))?;
        }
        for _ in 0..2 {
            self.append_to_each(&written)?;
            self.acknowledge(&written)?;
            logs.tasks.run_due();
            self.append_to_each(&written)?;
            for advanced in
                parallel_map(&written, written.len(), |it| it.hosting().advance_resume_point())
            {
                advanced?;
            }
        }
        self.append_to_each(&written)?;
        // A log with unwritten leader epochs would sync by itself.
        logs.tasks.run_due();
        self.stop(logs)?;
        self.report_indexes()
    }

    fn append_to_each(&mut self, logs: &[Log]) -> Result<()> {
        self.report_indexes()?;
        logs.iter().try_for_each(|log| self.burst(log))?;
        self.report_indexes()
    }

    /// Responds to pipelined appends as the broker does.
    fn acknowledge(&mut self, logs: &[Log]) -> Result<()> {
        let commit = |log: &Log| {
            let last = (log.log_end_offset().get() - 1).into();
            (last >= log.serving().acknowledgeable_offset()).then(|| log.commit_through_async(last))
        };
        for (log, commit) in logs.iter().zip(logs.iter().map(commit).collect::<Vec<_>>()) {
            commit.map(block_on).transpose()?;
            self.mark(&format!("flushed {} {}", log.name(), log.log_end_offset()))?;
        }
        Ok(())
    }
}
