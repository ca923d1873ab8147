//! Keeps a copy of the committed metadata log on disk, for backups, the tools and Kafka.
//!
//! The copy's follower has its own thread and connection, and fetches no faster than it writes. A
//! slow disk therefore delays no image and fills no queue. A separate task records in the cluster
//! markers whether the copy is current, because the follower may be blocked.

mod files;
mod follower;
mod home;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use alluvium_log_manager::LogManager;
use alluvium_log_manager::node::ClusterMarker;
use alluvium_record_format::Offset;
use alluvium_segment::Io;
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use self::follower::Follower;
use self::home::Home;
use super::Cluster;
use crate::blocking::TaskSet;
use crate::settings::Settings;

/// The time for which the copy may lack a change and still count as current.
const MAX_LAG: Duration = Duration::from_secs(2);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// The end offset of the copy, or 0 if this process has none.
    end: i64,
    is_failing: bool,
}

/// The running copy. Dropping it stops the follower.
#[derive(Debug)]
pub(super) struct MetadataCopy {
    /// The offset at which the follower ends, once the broker shuts down.
    last: watch::Sender<Option<i64>>,
    marking: TaskSet<()>,
}

impl MetadataCopy {
    pub(super) fn start(
        cluster: &Arc<Cluster>,
        manager: &LogManager,
        settings: &Settings,
    ) -> std::io::Result<Self> {
        let (last, progress) = (watch::Sender::new(None), watch::Sender::default());
        let markers = Markers {
            cluster: Arc::clone(cluster),
            manager: manager.clone(),
            dirs: manager.live_dirs().into_iter().map(|dir| (dir, Some(false))).collect(),
        };
        let mut marking = TaskSet::new();
        marking.spawn(markers.run(progress.subscribe(), last.subscribe()));
        let home = Home::new(settings, manager.clone());
        let follower = Follower::new(Arc::clone(cluster), home, progress, last.subscribe());
        let (runtime, mut owner) =
            (Builder::new_current_thread().enable_all().build()?, last.subscribe());
        let follow = async move {
            tokio::select! {
                biased;
                _ = owner.wait_for(|_| false) => {}
                () = follower.run() => {}
            }
        };
        let thread = std::thread::Builder::new().name("metadata-copy".into());
        thread.spawn(move || runtime.block_on(follow))?;
        Ok(Self { last, marking })
    }

    /// Waits until the copy is durable up to `end`, or the markers show what it lacks.
    pub(super) async fn stop(mut self, end: i64) {
        self.last.send_replace(Some(end));
        self.marking.join_next().await;
    }
}

struct Markers {
    cluster: Arc<Cluster>,
    manager: LogManager,
    /// Each log directory, and whether its marker confirms the copy. `None` follows a failed write.
    dirs: Vec<(PathBuf, Option<bool>)>,
}

impl Markers {
    async fn run(
        mut self,
        mut progress: watch::Receiver<Progress>,
        mut last: watch::Receiver<Option<i64>>,
    ) {
        let mut metadata = self.cluster.metadata.clone();
        while last.borrow_and_update().is_none() {
            let needed = metadata.borrow_and_update().changed_end;
            timeout(MAX_LAG, progress.wait_for(|it| it.end >= needed || it.is_failing)).await.ok();
            let end = progress.borrow_and_update().end;
            self.mark(end, needed);
            tokio::select! {
                Ok(()) = metadata.changed() => {}
                Ok(()) = progress.changed() => {}
                Ok(()) = last.changed() => {}
                () = sleep(MAX_LAG) => {}
            }
        }
        let needed = metadata.borrow().changed_end.min(last.borrow().unwrap_or(i64::MAX));
        // The follower drops the sender when it ends.
        timeout(SHUTDOWN_TIMEOUT, progress.wait_for(|_| false)).await.ok();
        let end = progress.borrow().end;
        self.mark(end, needed);
    }

    fn mark(&mut self, end: i64, needed: i64) {
        let Some(marker) = self.cluster.marker.get() else { return };
        let (io, is_current, live) = (Io::new(), end >= needed, self.manager.live_dirs());
        for (dir, state) in self.dirs.iter_mut().filter(|it| it.1 != Some(is_current)) {
            let written = match is_current {
                true if !live.contains(dir) => continue,
                true => block_in_place(|| marker.with_copy(Offset::new(end)).write(&io, dir))
                    .map_err(anyhow::Error::from),
                false => block_in_place(|| marker.revoke_copy(&io, dir)).map_err(Into::into),
            };
            let (dir, name) = (dir.display(), ClusterMarker::FILE_NAME);
            match &written {
                Ok(()) if is_current => tracing::info!(%dir, end, "the metadata copy is current"),
                Ok(()) => tracing::warn!(%dir, end, needed, "the metadata copy is stale"),
                Err(_) if state.is_none() => {}
                Err(error) => tracing::warn!(%dir, "cannot write {name}; retrying: {error:#}"),
            }
            *state = written.ok().map(|()| is_current);
        }
    }
}
