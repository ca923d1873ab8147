//! Command-line flags.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Parser, ValueEnum};

/// A Kafka broker built on Alluvium's log storage.
#[derive(Clone, Debug, Default, Parser)]
#[command(name = "alluvium-broker", version)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Args {
    /// Join the KRaft cluster that the config names, instead of running standalone.
    #[arg(long)]
    pub cluster: bool,
    /// Log directory; overrides `log.dirs`.
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Address to listen on (default 127.0.0.1:9092); port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<SocketAddr>,
    /// Host and port to advertise to clients (default: the listener's own).
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Kafka broker config file, such as `server.properties`.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Set a Kafka broker config; overrides --config and can be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Serve Prometheus metrics on this address.
    #[arg(long, value_name = "ADDRESS")]
    pub metrics: Option<SocketAddr>,
    /// Also report each partition's size, segment count and offsets.
    #[arg(long, requires = "metrics")]
    pub partition_metrics: bool,
    /// Page cache hints for sequential consumers.
    #[arg(long, value_name = "MODE", default_value = "ahead")]
    pub read_ahead: ReadAheadMode,
    /// Serve a Kafka disk whose metadata is unreadable or cannot be enforced.
    ///
    /// Every client gets full access, regardless of ACLs, credentials and quotas, and writes
    /// diverge from replicas on other brokers. Topics with an unknown config keep all of their
    /// records. Clients can create topics and partitions, which Kafka discards if it returns.
    #[arg(long)]
    pub allow_unsupported_metadata: bool,
    /// Create an empty log for each partition that no log directory has, giving up its records.
    #[arg(long, conflicts_with = "cluster")]
    pub recreate_lost_partitions: bool,
    /// JAAS file with a `KafkaServer` section, as in Java's `java.security.auth.login.config`.
    #[arg(long, value_name = "FILE")]
    pub jaas_config: Option<PathBuf>,
    /// PEM file with the TLS certificate chain; overrides the key store, and enables TLS on
    /// every listener.
    #[arg(long, value_name = "FILE", requires = "tls_key", conflicts_with = "cluster")]
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the TLS private key.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// When to let the kernel encrypt, so that TLS fetches use `sendfile`.
    #[arg(long, value_name = "MODE", default_value = "auto")]
    pub kernel_tls: KernelTlsMode,
}

/// Page cache hints for consumers that fetch a log sequentially.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum ReadAheadMode {
    /// Load only the fetched data.
    None,
    /// Prefetch the data after each fetch.
    #[default]
    Ahead,
    /// Prefetch, and evict the prefetched pages once they are consumed.
    DropBehind,
}

/// When TLS connections use kernel TLS instead of rustls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum KernelTlsMode {
    /// If the kernel supports key updates (Linux 6.14 or later).
    #[default]
    Auto,
    /// Fail to start without it. Before Linux 6.14, a key update closes the connection.
    Always,
    /// Encrypt with rustls.
    Never,
}
