//! The loaded TLS and SASL state of a listener.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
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
use crate::settings::{Channel, Protocol, Settings, unusable};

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
        let load = |channel, pem| Self::load(settings, channel, pem, dynamic).map(Arc::new);
        if let Some(cluster) = &settings.cluster {
            return cluster.listeners.iter().map(|it| load(it.channel.clone(), None)).collect();
        }
        let protocol = match settings.channel.protocol {
            Protocol::Plaintext if settings.tls.is_some() => Protocol::Ssl,
            Protocol::SaslPlaintext if settings.tls.is_some() => Protocol::SaslSsl,
            protocol => protocol,
        };
        Ok(vec![load(Channel { protocol, ..settings.channel.clone() }, settings.tls.clone())?])
    }

    fn load(
        settings: &Settings,
        channel: Channel,
        pem: Option<(PathBuf, PathBuf)>,
        dynamic: &Configs,
    ) -> Result<Self> {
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
        let host = settings.advertised_host(&channel).filter(|it| {
            channel.protocol.has_tls() && pem.is_none() && tls::check_name(&first, it).is_ok()
        });
        let tls = Reloading::new(security, channel, pem, dynamic, move |scoped, previous| {
            let tls::Server { config, mapper, .. } = tls::server(scoped)?;
            host.iter().try_for_each(|host| tls::check_name(scoped, host))?;
            let previous: Option<&(TlsAcceptor, Mapper)> = previous;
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
