//! Builds rustls configs from Kafka's `ssl.*` keys. Source: `DefaultSslEngineFactory` in Kafka.

mod trust;

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, ConfigBuilder, ConfigSide, Connection, InconsistentKeys,
    ServerConfig, ServerConnection, WantsVerifier, WantsVersions,
};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use self::trust::Trust;
use crate::principal::{self, Mapper};
use crate::stores::{Passwords, Store};
use crate::{Config, ConfigError};

/// The key of the key store's path.
pub const KEY_STORE: &str = "ssl.keystore.location";
/// The key of a PEM private key that is given as a value.
pub const KEY: &str = "ssl.keystore.key";
/// The key of a PEM certificate chain that is given as a value.
pub const CHAIN: &str = "ssl.keystore.certificate.chain";
/// The key that selects `required`, `requested` or `none`.
pub const CLIENT_AUTH: &str = "ssl.client.auth";
const TRUST_STORE: &str = "ssl.truststore.location";
const TRUSTED: &str = "ssl.truststore.certificates";
const PROTOCOLS: &str = "ssl.enabled.protocols";
const SUITES: &str = "ssl.cipher.suites";
const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";

/// The keys that Kafka applies without a restart. Source: `SslConfigs.RECONFIGURABLE_CONFIGS`.
pub const STORE_KEYS: [&str; 10] = [
    KEY_STORE,
    KEY,
    CHAIN,
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.keystore.type",
    TRUST_STORE,
    TRUSTED,
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The size limit of a store. A JDK's trust store has about 200 KiB.
const MAX_STORE_BYTES: u64 = 16 << 20;

/// The server side of a TLS listener.
#[derive(Debug)]
#[non_exhaustive]
pub struct Server {
    /// The config for the handshake.
    pub config: ServerConfig,
    /// Names the clients that present a certificate.
    pub mapper: Mapper,
}

/// Returns the paths of the stores, whose changes require a reload.
pub fn files(config: &Config) -> impl Iterator<Item = &str> {
    [KEY_STORE, TRUST_STORE].into_iter().filter_map(|key| config.get(key))
}

/// Reads a store's file.
///
/// # Errors
///
/// Fails if the file cannot be read or exceeds 16 MiB. The error names `key`.
pub fn read_file(key: &str, path: &str) -> Result<Vec<u8>, ConfigError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(MAX_STORE_BYTES + 1).read_to_end(&mut bytes));
    match read {
        Ok(len) if u64::try_from(len).is_ok_and(|len| len <= MAX_STORE_BYTES) => Ok(bytes),
        Ok(_) => Err(ConfigError::new(key, format!("{path} exceeds 16 MiB"))),
        Err(error) => Err(ConfigError::new(key, format!("cannot read {path}: {error}"))),
    }
}

/// Loads the config with which a listener accepts connections.
///
/// # Errors
///
/// Fails on an invalid value, or a store that is missing or unusable.
pub fn server(config: &Config) -> Result<Server, ConfigError> {
    let provider = provider(config)?;
    let builder = versions(config, ServerConfig::builder_with_provider(Arc::clone(&provider)))?;
    let mode = config.get(CLIENT_AUTH).unwrap_or("none").to_ascii_lowercase();
    let builder = match mode.as_str() {
        "none" => builder.with_no_client_auth(),
        "required" | "requested" => {
            // Java would accept every certificate of a public CA.
            let missing =
                || ConfigError::new(TRUST_STORE, format!("`{CLIENT_AUTH}` requires a trust store"));
            let trust = trust(config, &provider)?.ok_or_else(missing)?;
            builder.with_client_cert_verifier(Arc::new(trust.strict(mode == "required")))
        }
        _ => return Err(ConfigError::new(CLIENT_AUTH, "expected required, requested or none")),
    };
    let missing = || ConfigError::new(KEY_STORE, "a TLS listener requires a key store");
    let identity = identity(config, &provider)?.ok_or_else(missing)?;
    // An empty value has no rule, and refuses every certificate.
    let mapper = Mapper::parse(config.raw(Mapper::KEY).unwrap_or("DEFAULT"))?;
    Ok(Server { config: builder.with_cert_resolver(identity), mapper })
}

/// Loads the config with which the broker connects to another node's listener.
///
/// Without a trust store, it trusts the operating system's CAs.
///
/// # Errors
///
/// Fails on an invalid value, or a store that is unusable.
pub fn client(config: &Config) -> Result<ClientConfig, ConfigError> {
    let provider = provider(config)?;
    let checks_name = match config.raw(IDENTIFICATION).unwrap_or("https") {
        "" => false,
        text if text.eq_ignore_ascii_case("https") => true,
        _ => return Err(ConfigError::new(IDENTIFICATION, "expected https or an empty value")),
    };
    let system =
        || Trust::new(rustls_native_certs::load_native_certs().certs, &provider, TRUST_STORE);
    let trust = trust(config, &provider)?.map_or_else(system, Ok)?.strict(checks_name);
    let builder = versions(config, ClientConfig::builder_with_provider(Arc::clone(&provider)))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
    Ok(match identity(config, &provider)? {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    })
}

/// Checks with a handshake in memory that two nodes with this config accept each other.
///
/// Source: `SslFactory.SslEngineValidator` in Kafka.
///
/// # Errors
///
/// Fails if the config is unusable, or its trust store does not trust its key store.
pub fn check_peers(config: &Config) -> Result<(), ConfigError> {
    let (server, client) =
        (server(config)?.config, client(&config.clone().with(IDENTIFICATION, ""))?);
    let handshake = || -> Result<(), Box<dyn Error>> {
        let client = ClientConnection::new(Arc::new(client), "peer".try_into()?)?;
        let mut sides: [Connection; 2] =
            [client.into(), ServerConnection::new(Arc::new(server))?.into()];
        while sides[0].wants_write() {
            let mut bytes = Vec::new();
            while sides[0].write_tls(&mut bytes)? > 0 {}
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                sides[1].read_tls(&mut rest)?;
                sides[1].process_new_packets()?;
            }
            sides.reverse();
        }
        Ok(())
    };
    handshake().map_err(|error| {
        let reason = format!(
            "with this key store and trust store, brokers would reject each other: {}",
            explain(&*error)
        );
        ConfigError::new(KEY_STORE, reason)
    })
}

/// Checks that the key store's certificate is valid for a host name or an IP address.
///
/// # Errors
///
/// Fails if it is not, or if the key store is unusable.
pub fn check_name(config: &Config, host: &str) -> Result<(), ConfigError> {
    let name = host.trim_matches(['[', ']']).try_into().ok();
    let checked = own_certificate(config)?
        .zip(name)
        .and_then(|(it, name)| trust::check_name(&it, &name).ok());
    checked.ok_or_else(|| {
        ConfigError::new(KEY_STORE, format!("the certificate is not valid for `{host}`"))
    })
}

/// A node's own certificate.
#[derive(Debug)]
#[non_exhaustive]
pub struct Identity {
    /// The subject.
    pub subject: String,
    /// The start of the validity period.
    pub starts: String,
    /// Whether that time is in the future.
    pub is_premature: bool,
    /// The end of the validity period.
    pub expires: String,
    /// Whether that time has passed.
    pub is_expired: bool,
}

/// Describes the key store's certificate, if there is a usable one.
#[must_use]
pub fn describe(config: &Config) -> Option<Identity> {
    let der = own_certificate(config).ok()??;
    let validity = X509Certificate::from_der(&der).ok()?.1.validity().clone();
    let (start, end) = (validity.not_before, validity.not_after);
    Some(Identity {
        subject: principal::subject(&der)?,
        starts: start.to_string(),
        is_premature: start > ASN1Time::now(),
        expires: end.to_string(),
        is_expired: end < ASN1Time::now(),
    })
}

/// Describes a handshake error, with the next step if the error alone does not suggest it.
#[must_use]
pub fn explain(error: &dyn Error) -> String {
    /// Each name in rustls's errors, with the property that the new certificate needs.
    const REMEDIES: [(&str, &str); 6] = [
        (
            "UnsupportedCertVersion",
            "as X.509 version 3, with a subject alternative name: add `-extfile <(echo \
             subjectAltName=DNS:HOST)` to `openssl x509 -req`",
        ),
        ("CaUsedAsEndEntity", "with `CA:FALSE`, or add it to the trust store"),
        ("UnsupportedSignatureAlgorithm", "with SHA-256, from an RSA, P-256 or P-384 CA"),
        ("UnsupportedCriticalExtension", "without critical policies or custom critical extensions"),
        ("NameConstraintViolation", "within its CA's constraints, which cannot use `dirName`"),
        ("InvalidPurpose", "with the key usage `digitalSignature`"),
    ];
    let text = error.to_string();
    match REMEDIES.iter().find(|it| text.contains(it.0)) {
        Some((name, remedy)) => format!("invalid peer certificate: {name}; reissue it {remedy}"),
        None if text.contains("InvalidContentType") => {
            format!("{text}; the peer does not use TLS, so check its security protocol")
        }
        None if text.contains("UnknownIssuer") => {
            format!("{text}; its CA must be trusted, and have `CA:TRUE` and `keyCertSign`")
        }
        None if text.contains("extended key usage") => {
            format!("{text}; reissue it with that usage")
        }
        None => text,
    }
}

impl Mapper {
    /// Returns the principal's name for a client's verified certificate, if it presented one.
    ///
    /// # Errors
    ///
    /// Fails if no rule applies to the subject.
    pub fn principal(&self, certificate: Option<&[u8]>) -> Result<String, ConfigError> {
        let Some(certificate) = certificate else { return Ok(principal::ANONYMOUS.to_owned()) };
        let subject = principal::subject(certificate);
        let name = subject.as_ref().and_then(|it| self.name(it));
        let unmapped = || format!("no rule applies to {:?}", subject.unwrap_or_default());
        name.ok_or_else(|| ConfigError::new(Self::KEY, unmapped()))
    }
}

#[expect(clippy::allow_attributes, reason = "only rustls 0.23.48 and later warn")]
#[allow(deprecated, reason = "CONTRIBUTING.md explains the choice of `ring`")]
fn provider(config: &Config) -> Result<Arc<CryptoProvider>, ConfigError> {
    let mut provider = ring::default_provider();
    if config.get(SUITES).is_some() {
        provider.cipher_suites.retain(|suite| {
            let name = suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
            config.list(SUITES).any(|it| it == name)
        });
    }
    if provider.cipher_suites.is_empty() {
        let reason =
            "no listed suite is supported; add TLS_AES_256_GCM_SHA384, or an ECDHE suite with GCM";
        return Err(ConfigError::new(SUITES, reason));
    }
    Ok(Arc::new(provider))
}

fn versions<S: ConfigSide>(
    config: &Config,
    builder: ConfigBuilder<S, WantsVersions>,
) -> Result<ConfigBuilder<S, WantsVerifier>, ConfigError> {
    let is_listed =
        |name| config.get(PROTOCOLS).is_none() || config.list(PROTOCOLS).any(|it| it == name);
    let all = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)];
    let versions: Vec<_> = all.into_iter().filter(|it| is_listed(it.0)).map(|it| it.1).collect();
    let reason = "expected TLSv1.2 or TLSv1.3, with a suite for it in `ssl.cipher.suites`";
    builder
        .with_protocol_versions(&versions)
        .map_err(|_unusable| ConfigError::new(PROTOCOLS, reason))
}

/// Reads the store that `location` names or that the `inline` keys hold. Also returns the key to
/// name in errors.
fn load<'a>(
    config: &Config,
    (location, inline): (&'a str, &[&'a str]),
    passwords: Passwords<'_>,
) -> Result<Option<(Store, &'a str)>, ConfigError> {
    let text: String = inline.iter().filter_map(|key| config.get(key)).collect();
    let (key, bytes, prefix) = match config.get(location) {
        Some(_) if !text.is_empty() => {
            return Err(ConfigError::new(
                location,
                format!("cannot be combined with `{}`", inline[0]),
            ));
        }
        Some(path) => (location, read_file(location, path)?, format!("{path}: ")),
        None if text.is_empty() => return Ok(None),
        None => (inline[0], text.into_bytes(), String::new()),
    };
    let store = Store::parse(&bytes, passwords, location == KEY_STORE);
    store
        .map(|it| Some((it, key)))
        .map_err(|error| ConfigError::new(key, format!("{prefix}{error}")))
}

fn own_certificate(config: &Config) -> Result<Option<CertificateDer<'static>>, ConfigError> {
    Ok(key_store(config)?.and_then(|it| it.0.chain.into_iter().next()))
}

fn key_store(config: &Config) -> Result<Option<(Store, &'static str)>, ConfigError> {
    let passwords = Passwords {
        store: config.get("ssl.keystore.password"),
        key: config.get("ssl.key.password"),
    };
    load(config, (KEY_STORE, &[KEY, CHAIN]), passwords)
}

fn identity(
    config: &Config,
    provider: &CryptoProvider,
) -> Result<Option<Arc<SingleCertAndKey>>, ConfigError> {
    let Some((store, name)) = key_store(config)? else { return Ok(None) };
    let error = |reason: &str| match config.get(KEY_STORE) {
        Some(path) => ConfigError::new(name, format!("{path}: {reason}")),
        None => ConfigError::new(name, reason),
    };
    let Some(key) = store.key.filter(|_| !store.chain.is_empty()) else {
        return Err(error("expected a private key and its certificate"));
    };
    let reason = "the private key must be RSA with at least 2048 bits, P-256, P-384 or Ed25519, \
                  and belong to the first certificate; create one with `keytool -genkeypair \
                  -keyalg EC -groupname secp384r1`";
    let key = provider.key_provider.load_private_key(key).map_err(|_other| error(reason))?;
    let identity = CertifiedKey::new(store.chain, key);
    // Other errors come from a certificate of version 1, which Java and OpenSSL peers accept.
    if identity.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
        return Err(error("the first certificate does not belong to the private key"));
    }
    Ok(Some(Arc::new(identity.into())))
}

fn trust(config: &Config, provider: &Arc<CryptoProvider>) -> Result<Option<Trust>, ConfigError> {
    let passwords = Passwords { store: config.get("ssl.truststore.password"), key: None };
    let store = load(config, (TRUST_STORE, &[TRUSTED]), passwords)?;
    store.map(|(store, key)| Trust::new(store.trusted, provider, key)).transpose()
}
