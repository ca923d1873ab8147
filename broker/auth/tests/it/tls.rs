//! Stores and handshakes.

use std::sync::Arc;

use alluvium_auth::stores::{Passwords, Store, StoreError};
use alluvium_auth::{Config, tls};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};
use rustls::{ClientConnection, Connection, ServerConnection};

/// Stores of one key for `CN=localhost`, written by `keytool` 17 and OpenSSL 3. The store password
/// is `store-pass` for PKCS12 and JKS, and the key password is `key-pass` for JKS and PEM.
const STORES: [&[u8]; 4] = [
    include_bytes!("../stores/key.p12"),
    include_bytes!("../stores/key.jks"),
    include_bytes!("../stores/key.pem"),
    include_bytes!("../stores/key-3des.pem"),
];
const PASSWORDS: Passwords<'_> = Passwords { store: Some("store-pass"), key: Some("key-pass") };

#[test]
fn every_format_yields_the_same_certificate_and_needs_its_password() {
    let stores = STORES.map(|bytes| Store::parse(bytes, PASSWORDS, true).unwrap());
    for (store, bytes) in stores.iter().zip(STORES) {
        assert!(
            store.key.is_some() && store.chain == stores[0].chain && store.trusted == store.chain
        );
        let wrong = Passwords { store: Some("wrong"), key: Some("wrong") };
        let error = Store::parse(bytes, wrong, true).unwrap_err();
        assert!(matches!(error, StoreError::Password | StoreError::KeyPassword), "{error}");
    }
    let unchecked = Store::parse(STORES[1], Passwords::default(), false).unwrap();
    assert_eq!(unchecked.trusted, stores[0].chain);
}

#[test]
fn a_truncated_or_corrupt_store_is_an_error() {
    for bytes in &STORES[..2] {
        assert!((0..bytes.len()).all(|len| Store::parse(&bytes[..len], PASSWORDS, true).is_err()));
    }
    for at in 0..STORES[1].len() - 4 {
        let mut bytes = STORES[1].to_vec();
        bytes[at..at + 4].copy_from_slice(&[0xff, 0xff, 0xff, 0xf7]);
        assert!(Store::parse(&bytes, PASSWORDS, true).is_err(), "{at}");
    }
}

type Ca = CertifiedIssuer<'static, KeyPair>;

fn params(common_name: &str, names: &[&str]) -> CertificateParams {
    let mut params =
        CertificateParams::new(names.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>())
            .unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn ca(name: &str) -> Ca {
    let mut params = params(name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Returns a config with inline PEM on one line, as a properties file delivers it.
fn node(params: &CertificateParams, issuer: &Ca, trusted: &Ca) -> Config {
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, issuer).unwrap().pem();
    let values = [
        (tls::KEY, key.serialize_pem()),
        (tls::CHAIN, certificate),
        ("ssl.truststore.certificates", trusted.pem()),
    ];
    values.into_iter().map(|(key, pem)| (key, pem.replace('\n', ""))).collect()
}

/// Returns the client's principal, or the first error of either side.
fn handshake(client: &Config, host: &'static str, server: &Config) -> Result<String, String> {
    let tls::Server { config, mapper, .. } = tls::server(server).unwrap();
    let client =
        ClientConnection::new(Arc::new(tls::client(client).unwrap()), host.try_into().unwrap());
    let mut sides: [Connection; 2] =
        [client.unwrap().into(), ServerConnection::new(Arc::new(config)).unwrap().into()];
    for _ in 0..6 {
        let mut bytes = Vec::new();
        while sides[0].wants_write() {
            sides[0].write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            sides[1].read_tls(&mut rest).unwrap();
            sides[1].process_new_packets().map_err(|it| format!("{it:?}"))?;
        }
        sides.reverse();
    }
    assert!(!sides[1].is_handshaking());
    mapper.principal(sides[1].peer_certificates().map(|it| &*it[0])).map_err(|it| it.to_string())
}

#[test]
fn a_server_must_have_the_name_unless_identification_is_off() {
    let ca = ca("ca");
    let client = node(&params("client", &[]), &ca, &ca);
    for (common_name, names, host, is_valid) in [
        ("x", &["broker", "127.0.0.1"][..], "127.0.0.1", true),
        ("Broker", &[], "broker", true),
        ("*.example", &["127.0.0.1"], "broker.example", true),
        ("*.example", &[], "a.broker.example", false),
        ("broker", &["other"], "broker", false),
        ("127.0.0.1", &[], "127.0.0.1", false),
    ] {
        let server = node(&params(common_name, names), &ca, &ca);
        assert_eq!(handshake(&client, host, &server).is_ok(), is_valid, "{common_name} {host}");
        let lenient = client.clone().with("ssl.endpoint.identification.algorithm", "");
        assert_eq!(handshake(&lenient, host, &server).unwrap(), "ANONYMOUS");
    }
    let foreign = node(&params("broker", &[]), &self::ca("other"), &ca);
    let lenient = client.with("ssl.endpoint.identification.algorithm", "");
    assert!(handshake(&lenient, "broker", &foreign).unwrap_err().contains("UnknownIssuer"));
}

#[test]
fn a_client_certificate_must_be_trusted_current_and_mapped() {
    let ca = ca("ca");
    let server = node(&params("broker", &[]), &ca, &ca).with(tls::CLIENT_AUTH, "required");
    let server = server.with("ssl.principal.mapping.rules", "RULE:CN=app-(.*)/$1/");
    let connect = |client: &Config, server| handshake(client, "broker", server);
    let valid = node(&params("app-1", &[]), &ca, &ca);
    assert_eq!(connect(&valid, &server).unwrap(), "1");
    let mut old = params("app-1", &[]);
    old.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let (expired, foreign) =
        (node(&old, &ca, &ca), node(&params("app-1", &[]), &self::ca("other"), &ca));
    let without = valid.with(tls::KEY, "").with(tls::CHAIN, "");
    for (client, expected) in [
        (&expired, "Expired"),
        (&foreign, "UnknownIssuer"),
        (&node(&params("guest", &[]), &ca, &ca), "no rule applies"),
        (&without, "NoCertificatesPresented"),
    ] {
        let error = connect(client, &server).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let optional = server.clone().with(tls::CLIENT_AUTH, "requested");
    assert_eq!(connect(&without, &optional).unwrap(), "ANONYMOUS");
    assert!(connect(&foreign, &optional).is_err());
    for (client, is_valid) in [(&foreign, true), (&expired, false)] {
        let pinning =
            server.clone().with("ssl.truststore.certificates", client.get(tls::CHAIN).unwrap());
        assert_eq!(handshake(client, "broker", &pinning).is_ok(), is_valid);
    }
}

#[test]
fn protocols_and_suites_are_restricted_and_bad_settings_name_their_key() {
    let ca = ca("ca");
    let node = node(&params("broker", &[]), &ca, &ca);
    let only = |key, value| node.clone().with(key, value);
    for (key, one, other) in [
        ("ssl.enabled.protocols", "TLSv1.2, TLSv1.1", "TLSv1.3"),
        ("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"),
    ] {
        assert!(handshake(&only(key, one), "broker", &only(key, other)).is_err());
        assert!([one, other].iter().all(|it| handshake(&node, "broker", &only(key, it)).is_ok()));
    }
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    for (key, value) in [
        ("ssl.enabled.protocols", "TLSv1"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        (tls::CLIENT_AUTH, "true"),
        (tls::KEY_STORE, "also.jks"),
        (tls::KEY, &other_key),
    ] {
        assert_eq!(tls::server(&only(key, value)).unwrap_err().key, key);
    }
}

#[test]
fn peers_with_one_config_must_trust_each_other() {
    let (ca, mut params) = (ca("ca"), params("broker", &[]));
    assert_eq!(
        tls::check_peers(&node(&params, &ca, &ca).with(tls::CLIENT_AUTH, "required")),
        Ok(())
    );
    let error = tls::check_peers(&node(&params, &ca, &self::ca("other"))).unwrap_err();
    assert!(error.reason.contains("UnknownIssuer"), "{error}");
    assert!(!tls::describe(&node(&params, &ca, &ca)).unwrap().is_expired);
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    assert!(tls::describe(&node(&params, &ca, &ca)).unwrap().is_expired);
}

#[test]
fn a_key_is_trusted_only_for_its_declared_usage() {
    use KeyUsagePurpose::{DigitalSignature, KeyCertSign, KeyEncipherment};
    let root = ca("root");
    let verifier = node(&params("broker", &[]), &root, &root).with(tls::CLIENT_AUTH, "required");
    for (of_issuer, of_peer, expected) in [
        (KeyCertSign, DigitalSignature, None),
        (DigitalSignature, DigitalSignature, Some("InvalidCertificate(UnknownIssuer)")),
        (KeyCertSign, KeyEncipherment, Some("InvalidCertificate(InvalidPurpose)")),
    ] {
        let (mut issuer, mut peer) = (params("issuer", &[]), params("broker", &[]));
        issuer.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        peer.is_ca = IsCa::ExplicitNoCa;
        (issuer.key_usages, peer.key_usages) = (vec![of_issuer], vec![of_peer]);
        let issuer = Ca::signed_by(issuer, KeyPair::generate().unwrap(), &root).unwrap();
        let peer = node(&peer, &issuer, &root);
        let chain = format!("{}{}", peer.get(tls::CHAIN).unwrap(), issuer.pem());
        let peer = peer.with(tls::CHAIN, chain);
        assert_eq!(handshake(&peer, "broker", &verifier).err().as_deref(), expected);
        assert_eq!(handshake(&verifier, "broker", &peer).err().as_deref(), expected);
    }
}

#[test]
fn a_certificate_that_only_java_accepts_is_refused_with_a_remedy() {
    let (ca, mut params) = (ca("ca"), params("broker", &[]));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let node = node(&params, &ca, &ca);
    let reason = tls::check_peers(&node).unwrap_err().reason;
    assert!(
        reason.ends_with("reissue it with `CA:FALSE`, or add it to the trust store"),
        "{reason}"
    );
    let pinning = node.clone().with("ssl.truststore.certificates", node.get(tls::CHAIN).unwrap());
    assert_eq!(tls::check_peers(&pinning), Ok(()));
}

/// Otherwise a client whose own certificate is in the trust store could issue any principal.
#[test]
fn a_trusted_certificate_that_is_no_ca_vouches_only_for_itself() {
    let root = ca("root");
    for (is_ca, key_usages) in [
        (IsCa::NoCa, vec![]),
        (IsCa::ExplicitNoCa, vec![]),
        (IsCa::Ca(BasicConstraints::Unconstrained), vec![KeyUsagePurpose::DigitalSignature]),
    ] {
        let mut pinned = params("app", &["app"]);
        (pinned.is_ca, pinned.key_usages) = (is_ca, key_usages);
        let pinned = Ca::self_signed(pinned, KeyPair::generate().unwrap()).unwrap();
        let forged = node(&params("admin", &[]), &pinned, &root);
        let own = forged.clone().with(tls::KEY, pinned.key().serialize_pem());
        let own = own.with(tls::CHAIN, pinned.pem());
        for trusted in [pinned.pem(), pinned.pem() + &root.pem()] {
            let broker =
                node(&params("broker", &[]), &root, &root).with(tls::CLIENT_AUTH, "required");
            let broker = broker.with("ssl.truststore.certificates", trusted);
            assert_eq!(handshake(&own, "broker", &broker).unwrap(), "CN=app");
            assert!(handshake(&forged, "broker", &broker).unwrap_err().contains("UnknownIssuer"));
            assert!(handshake(&broker, "admin", &forged).unwrap_err().contains("UnknownIssuer"));
        }
    }
}

/// `keytool` omits the public key from an EC private key.
#[test]
fn javas_keys_can_serve_a_listener() {
    for name in ["key.p12", "key.jks", "key.pem", "key-3des.pem", "p384.p12"] {
        let path = format!("{}/tests/stores/{name}", env!("CARGO_MANIFEST_DIR"));
        let config =
            Config::default().with(tls::KEY_STORE, path).with("ssl.key.password", "key-pass");
        tls::server(&config.with("ssl.keystore.password", "store-pass")).expect(name);
    }
}

#[test]
fn an_expired_certificate_in_the_trust_store_is_reported_as_expired() {
    let (key, mut params) = (KeyPair::generate().unwrap(), params("old", &[]));
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let pem = params.self_signed(&key).unwrap().pem();
    let config = Config::default().with(tls::KEY, key.serialize_pem()).with(tls::CHAIN, &pem);
    let error = tls::check_peers(&config.with("ssl.truststore.certificates", pem)).unwrap_err();
    assert!(error.reason.contains("Expired"), "{error}");
}

/// Without the store's password, no digest protects the lengths inside the encrypted key.
#[test]
fn no_changed_byte_in_the_headers_of_a_jks_store_causes_a_panic() {
    const ENCRYPTED_KEY_LENGTH: usize = 0x37;
    let parse = |position: usize, byte: u8| {
        let mut bytes = STORES[1].to_vec();
        bytes[position] = byte;
        Store::parse(&bytes, Passwords { store: None, ..PASSWORDS }, true)
    };
    for position in 0..=ENCRYPTED_KEY_LENGTH {
        (0..=u8::MAX).for_each(|byte| drop(parse(position, byte)));
    }
    assert!(parse(ENCRYPTED_KEY_LENGTH, 0x6b).unwrap().key.is_some());
    assert!(matches!(parse(ENCRYPTED_KEY_LENGTH, 0x7f), Err(StoreError::Corrupt)));
}
