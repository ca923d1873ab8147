//! The TLS handshake of a listener, after which either rustls or the kernel encrypts.

use std::io;
use std::sync::Arc;

use alluvium_zerocopy_net::kernel_tls::KernelTlsAcceptor;
use anyhow::Context;
use rustls::ServerConfig;
use tokio::io::BufReader;
use tokio::net::TcpStream;

use super::stream::Stream;
use crate::security::TLS_READ_BYTES;
use crate::settings::KernelTlsMode;

/// Accepts TLS connections.
#[derive(Clone, Debug)]
pub(crate) enum TlsAcceptor {
    Rustls(Arc<ServerConfig>),
    /// Kernel TLS, with which fetches use `sendfile`.
    Kernel(KernelTlsAcceptor),
}

impl TlsAcceptor {
    pub(crate) fn new(config: ServerConfig, mode: KernelTlsMode) -> anyhow::Result<Self> {
        let probe = || KernelTlsAcceptor::new(config.clone());
        let kernel = match mode {
            KernelTlsMode::Auto => probe().ok().filter(KernelTlsAcceptor::supports_key_update),
            KernelTlsMode::Always => Some(probe().context(
                "`--kernel-tls always` requires the `tls` kernel module; load it or use `auto`",
            )?),
            KernelTlsMode::Never => None,
        };
        tracing::info!(kernel_tls = kernel.is_some(), "TLS is enabled");
        if kernel.as_ref().is_some_and(|kernel| !kernel.supports_key_update()) {
            tracing::warn!("before Linux 6.14, a key update closes a kernel TLS connection");
        }
        Ok(kernel.map_or_else(|| Self::Rustls(Arc::new(config)), Self::Kernel))
    }

    /// Returns an acceptor of the same kind with another config.
    pub(crate) fn with_config(&self, config: ServerConfig) -> Self {
        match self {
            Self::Rustls(_) => Self::Rustls(Arc::new(config)),
            Self::Kernel(acceptor) => Self::Kernel(acceptor.with_config(config)),
        }
    }

    /// Performs the handshake.
    pub(crate) async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        Ok(match self {
            Self::Rustls(config) => {
                let acceptor = tokio_rustls::TlsAcceptor::from(Arc::clone(config));
                let socket = BufReader::with_capacity(TLS_READ_BYTES, socket);
                Stream::Tls(Box::new(acceptor.accept(socket).await?))
            }
            Self::Kernel(acceptor) => Stream::KernelTls(Box::new(acceptor.accept(socket).await?)),
        })
    }
}
