//! The loaded TLS and SASL state of a listener.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use alluvium_auth::principal::{ANONYMOUS, Mapper};
use alluvium_auth::sasl::{Mechanism, Users};
use alluvium_auth::tls;
use alluvium_metadata::Configs;
use anyhow::Result;
use tokio::net::TcpStream;

use super::tls::TlsAcceptor;
use super::{Disconnect, Stream};
use crate::security::Reloading;
use crate::settings::{Endpoint, Settings, unusable};

/// How one listener authenticates its clients.
#[derive(Debug)]
pub(crate) struct ListenerSecurity {
    pub(crate) tls: Option<Reloading<(TlsAcceptor, Mapper)>>,
    /// Empty unless the listener uses SASL.
    pub(crate) mechanisms: Vec<Offered>,
}

/// A mechanism that a listener offers.
#[derive(Debug)]
pub(crate) struct Offered {
    pub(crate) mechanism: Mechanism,
    pub(crate) users: Arc<Users>,
    /// The time after which a client must authenticate again.
    pub(crate) lifetime: Option<Duration>,
}

impl ListenerSecurity {
    /// Loads the state of every listener that the broker opens, in order.
    pub(crate) fn load_all(settings: &Settings, dynamic: &Configs) -> Result<Vec<Arc<Self>>> {
        settings
            .listeners
            .iter()
            .map(|it| Self::load(settings, it, dynamic).map(Arc::new))
            .collect()
    }

    fn load(settings: &Settings, endpoint: &Endpoint, dynamic: &Configs) -> Result<Self> {
        let (channel, pem) = (
            settings.secured(&endpoint.channel),
            settings.tls.clone().filter(|_| settings.cluster.is_none()),
        );
        let (security, mut mechanisms) = (&settings.security, Vec::new());
        let first = security.scoped(&channel, dynamic)?;
        for offer in security.offers(&channel, &first)? {
            // In a cluster, SCRAM credentials come from the metadata log.
            let is_used = offer.mechanism == Mechanism::Plain || settings.cluster.is_none();
            let users = Users::new(offer.mechanism, if is_used { &offer.modules } else { &[] });
            let users = Arc::new(users.map_err(|it| unusable(Some(&channel), it))?);
            mechanisms.push(Offered {
                mechanism: offer.mechanism,
                users,
                lifetime: offer.lifetime,
            });
        }
        let mode = settings.kernel_tls;
        // A renewed certificate must keep the advertised host, if the first one has it.
        let (host, listener, has_name) =
            (endpoint.host.clone(), channel.name.clone(), OnceLock::new());
        let tls = Reloading::new(security, channel, pem, dynamic, move |scoped, previous| {
            let tls::Server { config, mapper, .. } = tls::server(scoped)?;
            let previous: Option<&(TlsAcceptor, Mapper)> = previous;
            let named = tls::check_name(scoped, &host);
            if *has_name.get_or_init(|| named.is_ok()) {
                named?;
            } else if named.is_err() && !host.is_empty() {
                tracing::warn!(
                    listener,
                    host,
                    "the certificate lacks the advertised host, so clients that check it will \
                     fail; set `advertised.listeners`, or reissue the certificate"
                );
            }
            let acceptor = match previous {
                Some((previous, _)) => previous.with_config(config),
                None => TlsAcceptor::new(config, mode)?,
            };
            Ok((acceptor, mapper))
        })?;
        Ok(Self { tls, mechanisms })
    }

    /// Performs the TLS handshake, if any. Returns the stream and the client's name so far.
    pub(crate) async fn accept(&self, socket: TcpStream) -> Result<(Stream, String), Disconnect> {
        let Some(tls) = &self.tls else { return Ok((Stream::Plain(socket), ANONYMOUS.to_owned())) };
        let (acceptor, mapper) = &*tls.current();
        let failed = |source| Disconnect::Tls { source };
        let advised = |error: io::Error| io::Error::new(error.kind(), tls::explain(&error));
        let stream = acceptor.accept(socket).await.map_err(advised).map_err(failed)?;
        // SASL names the client, even if it has a certificate.
        let certificate = stream.peer_certificate().filter(|_| self.mechanisms.is_empty());
        let name = mapper.principal(certificate).map_err(|it| failed(io::Error::other(it)))?;
        Ok((stream, name))
    }
}
