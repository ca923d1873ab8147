//! TLS state that is rebuilt when its configs or the content of its stores change.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use alluvium_auth::{Config, ConfigError, text, tls};
use alluvium_metadata::Configs;
use anyhow::{Result, bail};
use parking_lot::Mutex;

use crate::settings::{Channel, SecuritySettings, unusable};

/// The pause between attempts with the same inputs. Decrypting a store is deliberately slow.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Builds the state from a channel's configs and the previous state.
type Build<T> = Box<dyn Fn(&Config, Option<&T>) -> Result<T> + Send + Sync>;

/// The configs and the stores' bytes, or the reason that the configs are unusable. Comparing the
/// content notices every way to replace a file, such as the swapped symlinks of a mounted secret.
type Inputs = Result<(Config, Vec<Option<Vec<u8>>>), String>;

pub(crate) struct Reloading<T> {
    source: Source,
    build: Build<T>,
    attempts: Mutex<Attempts>,
    current: Mutex<Arc<T>>,
    /// Whether brokers with the first stores trust each other. A reload must then keep it so.
    checks_peers: bool,
}

struct Attempts {
    /// The inputs of the current state.
    applied: Inputs,
    failed: Option<Failure>,
}

/// The last failed attempt.
struct Failure {
    inputs: Inputs,
    /// The reason without its digits, because it can quote the current time.
    words: String,
    at: Instant,
}

struct Source {
    settings: SecuritySettings,
    channel: Channel,
    /// The certificate chain and the private key that replace the key store.
    pem: Option<(PathBuf, PathBuf)>,
}

impl<T> Reloading<T> {
    /// Builds the first state. Returns `None` if the channel has no TLS.
    pub(crate) fn new(
        settings: &SecuritySettings,
        channel: Channel,
        pem: Option<(PathBuf, PathBuf)>,
        dynamic: &Configs,
        build: impl Fn(&Config, Option<&T>) -> Result<T> + Send + Sync + 'static,
    ) -> Result<Option<Self>> {
        if !channel.protocol.has_tls() {
            return Ok(None);
        }
        let (source, build): (_, Build<T>) =
            (Source { settings: settings.clone(), channel, pem }, Box::new(build));
        let inputs = source.inputs(dynamic);
        if let Some(it) = inputs
            .as_ref()
            .ok()
            .and_then(|(config, _)| tls::describe(config))
            .filter(|it| it.is_expired)
        {
            tracing::warn!(
                listener = source.channel.name,
                it.subject,
                it.expires,
                "the certificate has expired"
            );
        }
        let attempts = Mutex::new(Attempts { applied: inputs, failed: None });
        let current = Mutex::new(Arc::new(source.build(&build, dynamic, None)?));
        let checks_peers = match source.check_peers(dynamic) {
            // Such a broker would become a leader that no follower can reach.
            Err(error) if settings.inter_broker.as_ref() == Some(&source.channel) => {
                return Err(error);
            }
            checked => checked.is_ok(),
        };
        Ok(Some(Self { source, build, attempts, current, checks_peers }))
    }

    pub(crate) fn current(&self) -> Arc<T> {
        Arc::clone(&self.current.lock())
    }

    /// Rebuilds the state if its inputs changed. After a failure, the previous state remains.
    ///
    /// A failure is retried, because its cause can end: a shortage, or a certificate that is not
    /// valid yet. Each reason is logged once.
    pub(crate) fn reload(&self, dynamic: &Configs) {
        let (inputs, mut attempts) = (self.source.inputs(dynamic), self.attempts.lock());
        let failed = attempts.failed.take().filter(|it| it.inputs == inputs);
        if attempts.applied == inputs
            || failed.as_ref().is_some_and(|it| it.at.elapsed() < RETRY_DELAY)
        {
            attempts.failed = failed;
            return;
        }
        let identity = inputs.as_ref().ok().and_then(|(config, _)| tls::describe(config));
        let rebuilt = self.rebuild(dynamic, identity.as_ref());
        // Each step reads the files again, so the result can be of a mix. The next poll repeats it.
        if self.source.inputs(dynamic) != inputs {
            return;
        }
        let listener = &self.source.channel.name;
        match rebuilt.map_err(|error| format!("{error:#}")) {
            Ok(state) => {
                (*self.current.lock(), attempts.applied) = (Arc::new(state), inputs);
                let (subject, expires) = identity.map(|it| (it.subject, it.expires)).unzip();
                tracing::info!(listener, subject, expires, "reloaded the TLS stores");
            }
            Err(reason) => {
                let words = reason.replace(|it: char| it.is_ascii_digit(), "");
                if failed.is_none_or(|it| it.words != words) {
                    tracing::warn!(listener, "keeping the previous TLS stores: {reason}");
                }
                attempts.failed = Some(Failure { inputs, words, at: Instant::now() });
            }
        }
    }

    fn rebuild(&self, dynamic: &Configs, identity: Option<&tls::Identity>) -> Result<T> {
        if let Some(tls::Identity { subject, expires, is_expired: true, .. }) = identity {
            bail!("the certificate has expired: {subject} was valid until {expires}");
        }
        if let Some(tls::Identity { subject, starts, is_premature: true, .. }) = identity {
            bail!("the certificate is not valid yet: {subject} is valid from {starts}");
        }
        if self.checks_peers {
            self.source.check_peers(dynamic)?;
        }
        self.source.build(&self.build, dynamic, Some(&self.current()))
    }
}

impl Source {
    fn config(&self, dynamic: &Configs) -> Result<Config> {
        let config = self.settings.scoped(&self.channel, dynamic)?.only("ssl.");
        let Some((chain, key)) = &self.pem else { return Ok(config) };
        let read = |flag, path: &Path| match text::read(flag, &path.to_string_lossy())? {
            // An empty value would count as an unset key.
            pem if pem.is_empty() => {
                Err(ConfigError::new(flag, format!("{}: the file is empty", path.display())))
            }
            pem => Ok(pem),
        };
        let config = config.with(tls::KEY_STORE, "").with(tls::CHAIN, read("--tls-cert", chain)?);
        Ok(config.with(tls::KEY, read("--tls-key", key)?))
    }

    /// Fails if this channel has the inter-broker listener's stores, and brokers with them would
    /// reject each other.
    fn check_peers(&self, dynamic: &Configs) -> Result<()> {
        let inter_broker = self.settings.inter_broker.as_ref().filter(|it| it.protocol.has_tls());
        let Some(inter_broker) = inter_broker else { return Ok(()) };
        let (own, peers) = (self.config(dynamic)?, self.settings.scoped(inter_broker, dynamic)?);
        if tls::STORE_KEYS.iter().all(|key| own.get(key) == peers.get(key)) {
            tls::check_peers(&peers).map_err(|error| unusable(Some(&self.channel), error))?;
        }
        Ok(())
    }

    fn inputs(&self, dynamic: &Configs) -> Inputs {
        let config = self.config(dynamic).map_err(|error| error.to_string())?;
        let files = tls::files(&config).map(|path| tls::read_file("", path).ok()).collect();
        Ok((config, files))
    }

    fn build<T>(&self, build: &Build<T>, dynamic: &Configs, previous: Option<&T>) -> Result<T> {
        build(&self.config(dynamic)?, previous).map_err(|error| {
            match (error.downcast::<ConfigError>(), &self.pem) {
                (Ok(error), Some((chain, key))) if error.key == tls::KEY => {
                    anyhow::anyhow!(
                        "cannot use {} with {}: {}",
                        chain.display(),
                        key.display(),
                        error.reason
                    )
                }
                (Ok(error), _) => unusable(Some(&self.channel), error).into(),
                (Err(other), _) => other,
            }
        })
    }
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").field("channel", &self.source.channel).finish_non_exhaustive()
    }
}
