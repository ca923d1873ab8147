//! Joining and leaving the cluster: starts, supervises and stops the control plane's tasks.

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use alluvium_log_manager::LogManager;
use alluvium_metadata::Configs;
use anyhow::{Context, bail};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::controller::Controller;
use super::copy::MetadataCopy;
use super::observer::Observer;
use super::{Cluster, Phase, configs, disk, internal_topics, lifecycle};
use crate::blocking::TaskSet;
use crate::identity::random_uuid;
use crate::security::ClientSecurity;
use crate::settings::{ClusterSettings, Settings, is_security_key};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const FORWARD_TIMEOUT: Duration = Duration::from_mins(1);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// The first reason for which the broker must stop.
pub(super) type Failure = watch::Sender<Option<String>>;

/// The running control plane. Dropping it stops its tasks.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) cluster: Arc<Cluster>,
    /// Runs the observer and the heartbeats on a thread that serves no request and no disk.
    control: Handle,
    _control_thread: oneshot::Sender<()>,
    heartbeats: TaskSet<()>,
    tasks: TaskSet<()>,
    copy: Option<MetadataCopy>,
}

impl Membership {
    /// Catches up with the cluster's metadata and checks it, without changing the cluster.
    pub(crate) async fn observe(
        mut settings: ClusterSettings,
        broker: &Settings,
    ) -> anyhow::Result<Self> {
        let load = |(channel, key): (&_, _), dynamic: &_| {
            block_in_place(|| ClientSecurity::load(&broker.security, channel, key, dynamic))
        };
        let security = load(settings.outbound()[0], &Configs::new())?;
        let on_disk = block_in_place(|| disk::cluster_id(&broker.logs.log_dirs()));
        settings.cluster_id = on_disk.or(settings.cluster_id);
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (control, (guard, dropped)) = (runtime.handle().clone(), oneshot::channel());
        let thread = std::thread::Builder::new().name("cluster-control".into());
        thread.spawn(move || runtime.block_on(dropped).ok())?;

        let mut observer = Observer::new(settings.clone(), Arc::clone(&security));
        let controller = Controller::new(observer.active.subscribe(), security, REQUEST_TIMEOUT);
        let (mut metadata, last_error) =
            (observer.metadata.subscribe(), Arc::clone(&observer.last_error));
        let failure = Failure::default();
        let (refused, reported) = (failure.clone(), failure.clone());
        #[expect(clippy::disallowed_methods, reason = "the control runtime has no other worker")]
        control.spawn(supervise(reported, async move {
            // Record the reason before the other tasks see the observer's channels close.
            fail(&refused, observer.run().await.to_string());
            Ok(())
        }));
        let caught_up = async { metadata.wait_for(|it| it.end > 0).await.is_ok() };
        let caught_up = timeout(settings.registration_timeout, caught_up).await;
        if let Some(reason) = &*failure.borrow() {
            bail!("{reason}");
        }
        let active = controller.active().filter(|_| caught_up == Ok(true)).with_context(|| {
            let tried: Vec<_> = settings.controllers.iter().map(|it| it.1.as_str()).collect();
            format!(
                "no metadata from {} within `initial.broker.registration.timeout.ms`; check that \
                 the quorum is running, and that these are {} controller listeners ({})",
                tried.join(", "),
                settings.controller.protocol.name(),
                last_error.lock()
            )
        })?;
        for listener in settings.listeners.iter_mut().filter(|it| it.host.is_empty()) {
            listener.host = active.local_ip.to_string();
        }
        let dynamic = configs::dynamic(&metadata.borrow().image, settings.node_id);
        block_in_place(|| check_dynamic(&settings, broker, &dynamic))?;
        let cluster = Arc::new(Cluster {
            inter_broker: load(settings.outbound()[1], &dynamic)?,
            node_id: settings.node_id,
            cluster_id: active.cluster_id.clone(),
            incarnation_id: random_uuid(),
            forwarder: controller.separate(FORWARD_TIMEOUT),
            broker_epoch: AtomicI64::new(-1),
            previous_epoch: OnceLock::new(),
            marker: OnceLock::new(),
            applied_end: AtomicI64::new(0),
            phase: watch::Sender::new(Phase::Starting),
            producer_ids: tokio::sync::Mutex::default(),
            configuring: tokio::sync::Mutex::default(),
            creating: Mutex::default(),
            settings,
            controller,
            metadata,
            failure,
        });
        cluster.check_listeners()?;
        let (heartbeats, tasks) = (TaskSet::new(), TaskSet::new());
        Ok(Self { cluster, control, _control_thread: guard, heartbeats, tasks, copy: None })
    }

    /// Starts to copy the metadata log to the disk.
    pub(crate) fn start_copy(
        &mut self,
        manager: &LogManager,
        settings: &Settings,
    ) -> std::io::Result<()> {
        self.copy = Some(block_in_place(|| MetadataCopy::start(&self.cluster, manager, settings))?);
        Ok(())
    }

    /// Starts registering, and runs `publisher`, which applies the metadata.
    pub(crate) fn join(
        &mut self,
        manager: LogManager,
        publisher: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) {
        let failure = || self.cluster.failure.clone();
        let cluster = Arc::clone(&self.cluster);
        let heartbeats = async move { lifecycle::run(&cluster, &manager).await };
        self.heartbeats.spawn_on(supervise(failure(), heartbeats), &self.control);
        self.tasks.spawn(supervise(failure(), publisher));
        let cluster = Arc::clone(&self.cluster);
        self.tasks.spawn(supervise(failure(), async move { internal_topics::run(&cluster).await }));
    }

    /// Waits for the controller to move this broker's leaderships away.
    pub(crate) async fn leave(&mut self) {
        self.cluster.advance(Phase::Leaving);
        if self.cluster.settings.controlled_shutdown
            && timeout(SHUTDOWN_TIMEOUT, self.heartbeats.join_next()).await.is_err()
        {
            tracing::warn!("shutting down without the controller's permission");
        }
        self.heartbeats.shutdown().await;
    }

    /// Stops the publisher, awaits `stop_replicas`, and completes the metadata copy. Returns the
    /// broker epoch for the clean-shutdown markers.
    pub(crate) async fn stop(mut self, stop_replicas: impl Future<Output = ()>) -> Option<i64> {
        self.tasks.shutdown().await;
        stop_replicas.await;
        if let Some(copy) = self.copy {
            let end = self.cluster.metadata.borrow().end;
            copy.stop(end).await;
        }
        let registered = Some(self.cluster.broker_epoch()).filter(|epoch| *epoch >= 0);
        registered.or(self.cluster.previous_epoch.get().copied())
    }
}

/// Checks the dynamic security configs, so that an error names them as its possible source.
fn check_dynamic(
    cluster: &ClusterSettings,
    broker: &Settings,
    dynamic: &Configs,
) -> anyhow::Result<()> {
    let keys: Vec<_> = dynamic.keys().filter(|key| is_security_key(key)).collect();
    if keys.is_empty() {
        return Ok(());
    }
    broker.security.check_dynamic(cluster, dynamic, None).with_context(|| {
        format!(
            "the dynamic configs {keys:?} override the config file; remove one with `kafka-configs.sh \
             --bootstrap-controller HOST:PORT --alter --broker {} --delete-config KEY`",
            cluster.node_id
        )
    })
}

impl Cluster {
    /// Stops the broker if `task` panics, so that it does not stay registered without replicating.
    pub(crate) async fn supervise(self: Arc<Self>, task: impl Future<Output = ()>) {
        let infallible = async {
            task.await;
            Ok(())
        };
        supervise(self.failure.clone(), infallible).await;
    }
}

/// Stops the broker if `task` fails or panics. It must not keep serving on stale metadata.
pub(super) async fn supervise(failure: Failure, task: impl Future<Output = anyhow::Result<()>>) {
    struct OnPanic(Failure);
    impl Drop for OnPanic {
        fn drop(&mut self) {
            if std::thread::panicking() {
                fail(&self.0, "a cluster task panicked".to_owned());
            }
        }
    }
    let guard = OnPanic(failure);
    if let Err(error) = task.await {
        fail(&guard.0, format!("{error:#}"));
    }
}

fn fail(failure: &Failure, reason: String) {
    failure.send_modify(|first| {
        first.get_or_insert(reason);
    });
}
