//! The loaded TLS and SASL state of outbound connections, and the reloading of TLS stores.

mod stores;

use std::sync::Arc;

use alluvium_auth::sasl::Login;
use alluvium_auth::tls;
use alluvium_metadata::Configs;
use anyhow::Result;
use rustls::ClientConfig;

pub(crate) use self::stores::Reloading;
use crate::settings::{Channel, SecuritySettings};

/// The size of a read from a TLS socket. rustls by itself reads 4 KiB at a time.
pub(crate) const TLS_READ_BYTES: usize = 64 << 10;

/// How the broker authenticates on one listener of the other nodes.
#[derive(Debug)]
pub(crate) struct ClientSecurity {
    pub(crate) tls: Option<Reloading<ClientConfig>>,
    pub(crate) login: Option<Login>,
}

impl ClientSecurity {
    /// Loads the state. The config `mechanism_key` names the SASL mechanism.
    pub(crate) fn load(
        security: &SecuritySettings,
        channel: &Channel,
        mechanism_key: &str,
        dynamic: &Configs,
    ) -> Result<Arc<Self>> {
        let login = security.login(channel, &security.scoped(channel, dynamic)?, mechanism_key)?;
        let tls = Reloading::new(security, channel.clone(), None, dynamic, |config, _| {
            Ok(tls::client(config)?)
        })?;
        Ok(Arc::new(Self { tls, login }))
    }

    pub(crate) fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.tls.as_ref().map(Reloading::current)
    }
}
