//! Verifies a peer's certificate with rustls, plus the two cases that Java also accepts: a
//! certificate that is itself in the trust store, and a host name in the subject's CN.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::prelude::{FromDer, GeneralName, KeyUsage, X509Certificate, X509Version};

use crate::ConfigError;

/// A trust store, as the verifier of either side.
#[derive(Debug)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    subjects: Vec<DistinguishedName>,
    /// The certificates that may issue others.
    roots: Arc<RootCertStore>,
    /// `None` without a root.
    clients: Option<Arc<dyn ClientCertVerifier>>,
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
        let (mut all, mut roots) = (RootCertStore::empty(), RootCertStore::empty());
        all.add_parsable_certificates(certificates.iter().cloned());
        if all.is_empty() {
            let reason =
                "found no trusted certificate; add one with `keytool -importcert`, or use PEM";
            return Err(ConfigError::new(key, reason));
        }
        roots.add_parsable_certificates(issuers_in(&certificates));
        let (roots, subjects) = (Arc::new(roots), all.subjects());
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(provider));
        let (clients, algorithms) =
            (clients.build().ok(), provider.signature_verification_algorithms);
        Ok(Self { certificates, subjects, roots, clients, algorithms, is_strict: true })
    }

    pub(super) fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
    }

    /// Returns whether the certificate itself is trusted. Fails if it is, but is not valid now.
    fn is_pinned(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<bool, CertificateError> {
        let pinned = self.certificates.iter().find(|it| *it == certificate);
        let Some(Ok((_, parsed))) = pinned.map(|it| X509Certificate::from_der(it)) else {
            return Ok(false);
        };
        match now.as_secs().cast_signed() {
            now if now < parsed.validity().not_before.timestamp() => {
                Err(CertificateError::NotValidYet)
            }
            now if now > parsed.validity().not_after.timestamp() => Err(CertificateError::Expired),
            _ => Ok(true),
        }
    }
}

/// Returns the certificates that may issue others. Unlike Java, rustls ignores `keyUsage`, and
/// lets every trusted certificate act as a CA.
///
/// Source: `PKIXValidator.verifyTrustAnchor` in the JDK.
fn issuers_in<'a>(certificates: &[CertificateDer<'a>]) -> Vec<CertificateDer<'a>> {
    let may_issue = |der: &&CertificateDer<'_>| {
        X509Certificate::from_der(der).is_ok_and(|(_, it)| {
            // Version 1 has no extensions. rustls accepts it only as a root.
            it.version() == X509Version::V1 || (it.is_ca() && allows(&it, KeyUsage::key_cert_sign))
        })
    };
    certificates.iter().filter(may_issue).cloned().collect()
}

/// Checks that the peer's key may sign a handshake. Source: `EndEntityChecker` in the JDK.
fn check_key_usage(certificate: &[u8]) -> Result<(), CertificateError> {
    match X509Certificate::from_der(certificate) {
        Ok((_, it)) if allows(&it, KeyUsage::digital_signature) => Ok(()),
        Ok(_) => Err(CertificateError::InvalidPurpose),
        Err(_) => Err(CertificateError::BadEncoding),
    }
}

fn allows(certificate: &X509Certificate<'_>, usage: fn(&KeyUsage) -> bool) -> bool {
    certificate.key_usage().is_ok_and(|declared| declared.is_none_or(|it| usage(it.value)))
}

/// Checks that a server's certificate names the host.
pub(super) fn check_name(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
) -> Result<(), Error> {
    if has_common_name(certificate, name) == Some(true) {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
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
            crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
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
        if !self.is_pinned(certificate, now)? {
            check_key_usage(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                &issuers_in(issuers),
                now,
                self.algorithms.all,
            )?;
        }
        if self.is_strict {
            check_name(certificate, name)?;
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
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.is_pinned(certificate, now)? {
            return Ok(ClientCertVerified::assertion());
        }
        check_key_usage(certificate)?;
        let clients = self.clients.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        clients.verify_client_cert(certificate, &issuers_in(issuers), now)
    }

    verify_signatures!();
}
