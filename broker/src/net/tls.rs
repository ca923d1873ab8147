//! TLS with rustls, configured from PEM files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alluvium_zerocopy_net::kernel_tls::{KernelTlsAcceptor, KernelTlsError};
use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpStream;

use super::stream::Stream;
use crate::settings::KernelTlsMode;

/// Accepts TLS connections.
#[derive(Clone, Debug)]
pub(crate) enum TlsAcceptor {
    Rustls(Arc<ServerConfig>),
    /// Kernel TLS, with which fetches use `sendfile`.
    Kernel(KernelTlsAcceptor),
}

impl TlsAcceptor {
    fn new(config: ServerConfig, mode: KernelTlsMode) -> Result<Self, KernelTlsError> {
        let probe = || KernelTlsAcceptor::new(config.clone());
        let kernel = match mode {
            KernelTlsMode::Auto => probe().ok().filter(KernelTlsAcceptor::supports_key_update),
            KernelTlsMode::Always => Some(probe()?),
            KernelTlsMode::Never => None,
        };
        tracing::info!(kernel_tls = kernel.is_some(), "TLS is enabled");
        if kernel.as_ref().is_some_and(|kernel| !kernel.supports_key_update()) {
            tracing::warn!("before Linux 6.14, a key update closes a kernel TLS connection");
        }
        Ok(kernel.map_or_else(|| Self::Rustls(Arc::new(config)), Self::Kernel))
    }

    /// Performs the handshake.
    pub(crate) async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        Ok(match self {
            Self::Rustls(config) => {
                let acceptor = tokio_rustls::TlsAcceptor::from(Arc::clone(config));
                Stream::Tls(Box::new(acceptor.accept(socket).await?))
            }
            Self::Kernel(acceptor) => Stream::KernelTls(Box::new(acceptor.accept(socket).await?)),
        })
    }
}

/// An error setting up TLS.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("cannot read {} as PEM", path.display())]
    Pem { path: PathBuf, source: pem::Error },
    #[error("the certificate in {} cannot be used with the key", path.display())]
    Unusable { path: PathBuf, source: rustls::Error },
    #[error("`--kernel-tls always` requires the `tls` kernel module; load it or use `auto`")]
    Kernel { source: KernelTlsError },
}

/// Loads the certificate chain and private key.
pub(crate) fn tls_acceptor(
    cert: &Path,
    key: &Path,
    mode: KernelTlsMode,
) -> Result<TlsAcceptor, TlsError> {
    let bad = |path: &Path| {
        let path = path.to_path_buf();
        move |source| TlsError::Pem { path, source }
    };
    let chain = CertificateDer::pem_file_iter(cert)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(bad(cert))?;
    let private = PrivateKeyDer::from_pem_file(key).map_err(bad(key))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map(rustls::ConfigBuilder::<ServerConfig, rustls::WantsVerifier>::with_no_client_auth)
        .and_then(|builder| builder.with_single_cert(chain, private))
        .map_err(|source| TlsError::Unusable { path: cert.to_path_buf(), source })?;
    TlsAcceptor::new(config, mode).map_err(|source| TlsError::Kernel { source })
}
