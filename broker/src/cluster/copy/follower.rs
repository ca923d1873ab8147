//! Fetches the controller's latest snapshot and the committed batches after it into the copy.
//!
//! The follower never reads the files that it finds. It replaces them at startup, after a failed
//! write, and whenever the controller has a newer snapshot.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Progress;
use super::files::Generation;
use super::home::Home;
use crate::cluster::controller::Active;
use crate::cluster::log_client::LogClient;
use crate::cluster::replay::{End, Replay};
use crate::cluster::{CLIENT_ID, CallError, Cluster, Connection, RETRY_BACKOFF};

const SNAPSHOT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum Interrupted {
    #[error(transparent)]
    Fetch(#[from] CallError),
    #[error(transparent)]
    Disk(#[from] anyhow::Error),
}

pub(super) struct Follower {
    cluster: Arc<Cluster>,
    client: LogClient,
    /// The files that are being written, and the batches that are not yet committed.
    current: Option<(Generation, Replay)>,
    home: Home,
    last: watch::Receiver<Option<i64>>,
    /// Dropped after the files and the lock, because shutdown waits for it.
    progress: watch::Sender<Progress>,
}

impl Follower {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        home: Home,
        progress: watch::Sender<Progress>,
        last: watch::Receiver<Option<i64>>,
    ) -> Self {
        let mut client = LogClient::new(&cluster.settings);
        client.leader_epoch = cluster.metadata.borrow().epoch;
        Self { cluster, client, current: None, home, last, progress }
    }

    /// Runs until the copy has reached the last offset, or a write fails during shutdown.
    pub(super) async fn run(mut self) {
        let (mut last, mut progress) = (self.last.clone(), self.progress.subscribe());
        let reached = async {
            let last = last.wait_for(Option::is_some).await.ok().and_then(|it| *it);
            progress.wait_for(|it| Some(it.end) >= last).await.ok();
        };
        tokio::select! {
            biased;
            () = reached => {}
            () = self.retry() => {}
        }
        if let Some(Err(error)) = self.current.as_ref().map(|it| it.0.sync()) {
            tracing::warn!("cannot sync the metadata copy: {error:#}");
            self.progress.send_modify(|it| it.end = 0);
        }
    }

    async fn retry(&mut self) {
        let (mut backoff, mut reported) = (RETRY_BACKOFF, String::new());
        loop {
            let is_last = self.last.borrow().is_some();
            let Err(error) = self.follow().await;
            let Interrupted::Disk(error) = error else {
                // The observer reports an unavailable quorum, and finds the next controller.
                tracing::debug!(%error, "metadata copy fetch");
                sleep(RETRY_BACKOFF).await;
                continue;
            };
            let (error, was_failing) = (format!("{error:#}"), self.progress.borrow().is_failing);
            self.progress.send_modify(|it| it.is_failing = true);
            self.current = None;
            if !was_failing || error != reported {
                tracing::warn!("cannot write the metadata copy; retrying: {error}");
                reported = error;
            }
            if is_last {
                return;
            }
            backoff = if was_failing { MAX_BACKOFF.min(backoff * 2) } else { RETRY_BACKOFF };
            timeout(backoff, self.last.wait_for(Option::is_some)).await.ok();
        }
    }

    async fn follow(&mut self) -> Result<std::convert::Infallible, Interrupted> {
        let controller = &self.cluster.controller;
        let active = controller.active().ok_or(CallError::TimedOut)?;
        let opened = Connection::open(&controller.security, &active.address, CLIENT_ID);
        let opened = timeout(self.client.limit, opened).await;
        let mut connection = opened.map_err(|_elapsed| CallError::TimedOut)??;
        let (mut high_watermark, mut next_check) = (-1, Instant::now());
        loop {
            let is_installed = self.current.as_ref().map(|it| it.0.is_installed());
            if is_installed.is_none_or(|it| it && Instant::now() >= next_check) {
                let start = self.client.latest_snapshot(&mut connection, &active).await?;
                if self.current.as_ref().is_none_or(|it| it.0.start.offset < start.offset) {
                    self.restart(&mut connection, start).await?;
                    high_watermark = -1;
                }
                next_check = Instant::now() + SNAPSHOT_CHECK_INTERVAL;
            }
            high_watermark = self.extend(&mut connection, &active, high_watermark).await?;
        }
    }

    /// Begins a new generation with the snapshot that ends at `start`, if that is not offset 0.
    async fn restart(
        &mut self,
        connection: &mut Connection,
        start: End,
    ) -> Result<(), Interrupted> {
        self.current.take().map(|it| it.0.sync()).transpose()?;
        let mut files = Generation::create(self.home.prepare(&self.cluster)?, start)?;
        let (mut replay, mut position) = (Replay::without_image(), (start.offset > 0).then_some(0));
        while let Some(at) = position {
            let (bytes, next) = self.client.snapshot_chunk(connection, start, at).await?;
            replay.snapshot_chunk(&bytes).map_err(CallError::from)?;
            files.append_snapshot(&bytes)?;
            position = next;
        }
        if start.offset > 0 {
            replay = replay.finish_snapshot(start).map_err(CallError::from)?;
        }
        self.current = Some((files, replay));
        Ok(())
    }

    /// Fetches once and writes the committed batches. Returns the high watermark.
    async fn extend(
        &mut self,
        connection: &mut Connection,
        active: &Active,
        high_watermark: i64,
    ) -> Result<i64, Interrupted> {
        let Some((files, replay)) = &mut self.current else { return Ok(-1) };
        let fetched = self.client.fetch(connection, active, replay.end(), high_watermark).await?;
        if fetched.snapshot_id.end_offset >= 0 {
            // The controller has deleted the batches that the copy lacks.
            self.current = None;
            return Ok(-1);
        }
        if fetched.diverging_epoch.end_offset >= 0 {
            let lost = || CallError::from(anyhow!("the controller lacks committed batches")).into();
            return replay.truncate().then_some(-1).ok_or_else(lost);
        }
        replay.append(fetched.records.unwrap_or_default()).map_err(CallError::from)?;
        self.home.check_online()?;
        files.check_in_place().inspect_err(|_| self.progress.send_modify(|it| it.end = 0))?;
        let committed = std::iter::from_fn(|| replay.next_committed(fetched.high_watermark));
        files.append(&committed.collect::<Vec<_>>().concat())?;
        let end = replay.committed.offset;
        if !files.is_installed() {
            if !(1..=end).contains(&fetched.high_watermark) || end < self.progress.borrow().end {
                return Ok(fetched.high_watermark);
            }
            files.install()?;
            self.home.remove_other_copies()?;
        }
        self.progress.send_replace(Progress { end, is_failing: false });
        Ok(fetched.high_watermark)
    }
}
