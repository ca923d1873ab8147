//! The directory of the copy, and the checks that a log in it is this broker's to replace.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use alluvium_log_manager::LogManager;
use alluvium_recovery::{MetaProperties, sync_directory};
use alluvium_segment::{DirLock, Io, files, ownership};
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::files::cannot;
use crate::cluster::Cluster;
use crate::identity::random_uuid;
use crate::settings::Settings;

/// `metadata.log.dir`, or else the first of `log.dirs`.
pub(super) struct Home {
    dir: PathBuf,
    is_log_dir: bool,
    /// The log manager locks only the log directories.
    lock: Option<DirLock>,
    manager: LogManager,
}

impl Home {
    pub(super) fn new(settings: &Settings, manager: LogManager) -> Self {
        let dirs = settings.logs.log_dirs();
        let dir = settings.metadata_log_dir.as_ref().or(dirs.first());
        let dir = dir.map(|it| real_path(it)).unwrap_or_default();
        let is_log_dir = dirs.iter().any(|it| real_path(it) == dir);
        let dir = manager.live_dirs().into_iter().find(|it| real_path(it) == dir).unwrap_or(dir);
        Self { dir, is_log_dir, lock: None, manager }
    }

    /// Returns the path of `__cluster_metadata-0`, after creating it if it is missing.
    pub(super) fn prepare(&mut self, cluster: &Cluster) -> Result<PathBuf> {
        self.check_online()?;
        ensure!(
            !cluster.metadata.borrow().is_voter,
            "node {} is a voter; remove it with `kafka-metadata-quorum.sh remove-controller`",
            cluster.node_id
        );
        let log = self.dir.join(files::METADATA_LOG);
        for log in self.other_copies().iter().chain([&log]) {
            // The log can be a symlink into another node's directory.
            let mut dirs = [log.clone(), real_path(log)].into_iter();
            dirs.try_for_each(|it| check_identity(it.parent().unwrap_or(&it), cluster))?;
            check_no_votes(log, cluster.node_id)?;
        }
        if !self.is_log_dir {
            self.lock_and_format(cluster)?;
        }
        if !log.is_dir() {
            ownership::create_dir(&log).with_context(|| cannot("create", &log))?;
            sync_directory(&Io::new(), &self.dir)?;
        }
        Ok(log)
    }

    pub(super) fn check_online(&self) -> Result<()> {
        let is_online = !self.is_log_dir || self.manager.live_dirs().contains(&self.dir);
        ensure!(is_online, "log directory {} is offline", self.dir.display());
        Ok(())
    }

    /// Deletes the copy that an earlier config put elsewhere. Kafka does not start next to it.
    pub(super) fn remove_other_copies(&self) -> Result<()> {
        let mut logs = self.other_copies().into_iter();
        logs.try_for_each(|log| fs::remove_dir_all(&log).with_context(|| cannot("delete", &log)))
    }

    fn other_copies(&self) -> Vec<PathBuf> {
        let own = real_path(&self.dir.join(files::METADATA_LOG));
        let logs = self.manager.live_dirs().into_iter().map(|it| it.join(files::METADATA_LOG));
        logs.filter(|it| it.is_dir() && real_path(it) != own).collect()
    }

    fn lock_and_format(&mut self, cluster: &Cluster) -> Result<()> {
        let (io, dir) = (Io::new(), &self.dir);
        let is_new = MetaProperties::read(&io, dir)?.is_none();
        if is_new {
            ensure!(
                !dir.join(files::METADATA_LOG).exists(),
                "{} has a metadata log but no meta.properties; restore that file",
                dir.display()
            );
            if let Some(point) = alluvium_platform::mount::unmounted_above(dir) {
                bail!("{} is not mounted", point.display());
            }
            ownership::create_dir_all(dir).with_context(|| cannot("create", dir))?;
        }
        if self.lock.as_ref().is_none_or(|it| it.check_in_place().is_err()) {
            self.lock = None;
            self.lock = Some(DirLock::acquire(dir)?);
        }
        if is_new {
            let meta = MetaProperties::new(&cluster.cluster_id, cluster.node_id, random_uuid());
            meta.write(&io, dir)?;
        }
        Ok(())
    }
}

fn check_identity(dir: &Path, cluster: &Cluster) -> Result<()> {
    let is_own = MetaProperties::read(&Io::new(), dir)?.is_none_or(|it| {
        it.node_id == Some(cluster.node_id) && it.cluster_id.as_ref() == Some(&cluster.cluster_id)
    });
    ensure!(is_own, "{} belongs to another node; check `metadata.log.dir`", dir.display());
    Ok(())
}

/// Fails for a voter's log, whose uncommitted batches the quorum may depend on.
fn check_no_votes(log: &Path, node_id: i32) -> Result<()> {
    let path = log.join(files::QUORUM_STATE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        bytes => bytes.with_context(|| cannot("read", &path))?,
    };
    let is_observer = serde_json::from_slice(&bytes).is_ok_and(|state: Value| {
        let mut voters = state["currentVoters"].as_array().into_iter().flatten();
        state["leaderId"] != node_id
            && state["votedId"].as_i64().is_none_or(|id| id < 0)
            && voters.all(|it| it["voterId"] != node_id)
    });
    ensure!(
        is_observer,
        "{} is a voter's, or corrupt; delete it if node {node_id} is only a broker",
        path.display()
    );
    Ok(())
}

fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.into())
}
