//! Runs the broker until it receives SIGINT or SIGTERM.
#![forbid(unsafe_code)]

use std::process::ExitCode;
use std::time::Duration;

use alluvium_broker::{Args, Broker, Settings};
use alluvium_platform::seccomp::{self, OptionalCall};
use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

fn main() -> ExitCode {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_unset| tracing_subscriber::EnvFilter::new("info,alluvium_recovery=warn"));
    // Disable colour explicitly: the log is parsed by programs, and the default depends on Cargo
    // feature unification.
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false)
        .with_writer(std::io::stderr)
        .init();
    match start(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the broker, then returns without waiting for requests stuck in blocking code.
fn start(args: &Args) -> anyhow::Result<()> {
    seccomp::probe();
    // The broker installs no filter later, so an index lookup need not ask for one.
    let queries = [OptionalCall::Mincore, OptionalCall::Cachestat];
    queries.into_iter().filter(|it| it.is_allowed()).for_each(OptionalCall::allow);
    raise_descriptor_limit();
    // If tokio has no spare thread and cannot start one, a disk wait panics. So one never exits.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.enable_all().thread_keep_alive(Duration::MAX).build()?;
    drop(runtime.spawn_blocking(|| ()));
    let ended = runtime.block_on(run(args));
    runtime.shutdown_background();
    ended
}

/// Raises the soft limit to the hard limit, as the JVM does. Most services start with a soft limit
/// of 1,024, which idle connections would exhaust long before `max.connections`.
fn raise_descriptor_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(limit = current, %error, "cannot raise the file descriptor limit");
    }
}

async fn run(args: &Args) -> anyhow::Result<()> {
    let settings = Settings::read(args)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut signalled = std::pin::pin!(async {
        tokio::select! {
            _ = terminate.recv() => "terminated",
            _ = interrupt.recv() => "interrupted",
        }
    });
    let broker = tokio::select! {
        biased;
        broker = Broker::start(settings) => broker?,
        // Waiting for a controller can take a minute, and precedes any write.
        _ = &mut signalled, if args.cluster => return Ok(()),
    };
    let serve = async {
        broker.ready().await;
        tracing::info!(listening = %broker.addr(), cluster = broker.cluster_id(), "ready");
        std::future::pending().await
    };
    let ended = tokio::select! {
        biased;
        reason = broker.failed() => Err(reason),
        never = serve => never,
        signal = signalled => Ok(signal.to_owned()),
    };
    let (Ok(reason) | Err(reason)) = &ended;
    tracing::info!("stopping: {reason}");
    // Close connections before the runtime shuts down, or their timers panic.
    let stopped = broker.stop().await;
    ended.map_err(anyhow::Error::msg)?;
    tracing::info!(is_clean = stopped?, "stopped");
    Ok(())
}
