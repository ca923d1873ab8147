//! Verifies a peer's certificate with rustls, plus the two cases that Java also accepts: a
//! certificate that is itself in the trust store, and a host name in the subject's CN.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, KeyUsage, X509Certificate};

use crate::ConfigError;

/// A trust store, as the verifier of either side.
#[derive(Debug)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a client must present a certificate, and a server's must have its name.
    is_strict: bool,
}

impl Trust {
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
        key: &str,
    ) -> Result<Self, ConfigError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        let roots = Arc::new(roots);
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        let reason = "found no trusted certificate; add one with `keytool -importcert`, or use PEM";
        let clients = clients.build().map_err(|_empty| ConfigError::new(key, reason))?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { certificates, roots, clients, algorithms, is_strict: true })
    }

    pub(super) fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
    }

    /// Returns whether the certificate itself is trusted and currently valid.
    fn is_pinned(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let is_valid = || {
            let now = ASN1Time::from_timestamp(now.as_secs().try_into().ok()?).ok()?;
            Some(X509Certificate::from_der(certificate).ok()?.1.validity().is_valid_at(now))
        };
        self.certificates.contains(certificate) && is_valid() == Some(true)
    }
}

/// Checks that the peer's key may sign a handshake, and returns the issuers whose keys may sign
/// certificates. Unlike Java, rustls ignores the `keyUsage` extension.
fn check_key_usage<'a>(
    certificate: &[u8],
    issuers: &[CertificateDer<'a>],
) -> Result<Vec<CertificateDer<'a>>, Error> {
    let allows = |der: &[u8], usage: fn(&KeyUsage) -> bool| {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        Some(parsed.key_usage().ok()?.is_none_or(|it| usage(it.value)))
    };
    if !allows(certificate, KeyUsage::digital_signature).ok_or(CertificateError::BadEncoding)? {
        return Err(CertificateError::InvalidPurpose.into());
    }
    let signers = issuers.iter().filter(|it| allows(it, KeyUsage::key_cert_sign) == Some(true));
    Ok(signers.cloned().collect())
}

/// Returns whether the most specific CN names the host. It counts only without any DNS name.
///
/// Source: `HostnameChecker.matchDNS` in the JDK.
fn has_common_name(certificate: &[u8], name: &ServerName<'_>) -> Option<bool> {
    let ServerName::DnsName(host) = name else { return None };
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let alternatives = certificate.subject_alternative_name().ok()?;
    let mut alternatives = alternatives.iter().flat_map(|it| &it.value.general_names);
    let common = certificate.subject().iter_common_name().last()?.as_str().ok()?;
    let (expected, found) = match common.strip_prefix("*.") {
        Some(domain) => (domain, host.as_ref().split_once('.')?.1),
        None => (common, host.as_ref()),
    };
    Some(
        !alternatives.any(|it| matches!(it, GeneralName::DNSName(_)))
            && expected.eq_ignore_ascii_case(found),
    )
}

/// Delegates the handshake signature, which proves possession of the private key.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.clients.verify_tls12_signature(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.clients.verify_tls13_signature(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if !self.is_pinned(certificate, now) {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                &check_key_usage(certificate, issuers)?,
                now,
                self.algorithms.all,
            )?;
        }
        if self.is_strict && has_common_name(certificate, name) != Some(true) {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Trust {
    fn client_auth_mandatory(&self) -> bool {
        self.is_strict
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.is_pinned(certificate, now) {
            return Ok(ClientCertVerified::assertion());
        }
        self.clients.verify_client_cert(certificate, &check_key_usage(certificate, issuers)?, now)
    }

    verify_signatures!();
}
