//! Runs the broker until it receives SIGINT or SIGTERM.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use alluvium_broker::{Args, Broker, Settings};
use clap::Parser;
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
    let runtime = tokio::runtime::Runtime::new()?;
    let ended = runtime.block_on(run(args));
    runtime.shutdown_background();
    ended
}

async fn run(args: &Args) -> anyhow::Result<()> {
    let settings = Settings::read(args)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let broker = Broker::start(settings).await?;
    tracing::info!(listening = %broker.addr(), cluster = broker.cluster_id(), "ready");
    let signal = tokio::select! {
        _ = terminate.recv() => Some("terminated"),
        _ = interrupt.recv() => Some("interrupted"),
        () = broker.all_offline() => None,
    };
    tracing::info!("stopping: {}", signal.unwrap_or("no log directory is online"));
    // Close connections before the runtime shuts down, or their timers panic.
    let stopped = broker.stop().await;
    anyhow::ensure!(signal.is_some(), "every log directory is offline");
    tracing::info!(is_clean = stopped?, "stopped");
    Ok(())
}
