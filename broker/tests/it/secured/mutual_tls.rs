//! Changes to the stores and configs of a listener that requires client certificates.
//! `cargo xtask ktls` repeats these tests with kernel TLS.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use alluvium_auth::{Config, tls};
use alluvium_broker::Settings;
use alluvium_metadata::Message;
use alluvium_record_format::Uuid;
use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::{ClientConnection, StreamOwned};
use testkit::eventually;

use crate::client::{Client, TestBroker, alter_config, framed};
use crate::cluster::{refusal, settings};
use crate::controller::Quorum;
use crate::disk::Disk;

const OWN_KEY_STORE: &str = "listener.name.client.ssl.keystore.location";

/// A broker that presents `old`, and trusts every certificate except `foreign`.
struct Fixture {
    broker: TestBroker,
    settings: Settings,
    quorum: Quorum,
    disk: Disk,
}

impl Fixture {
    fn start() -> Self {
        let (quorum, disk, id) = (Quorum::start(), Disk::new(), Uuid::from_bytes([7; 16]));
        quorum.state().has_authorizer = true;
        quorum.commit([Message::topic("t", id), Message::partition(id, 0, &[1])]);
        let certificates = ["foreign", "old", "new", "admin", "guest"].map(|name| {
            let host = if name == "guest" { "elsewhere" } else { "localhost" };
            let mut params = CertificateParams::new([host.to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap().pem();
            disk.write(name, key.serialize_pem() + &certificate);
            certificate
        });
        disk.write("trusted", certificates[1..].concat());
        fs::copy(disk.path("old"), disk.path("store")).unwrap();
        let extra = [
            "listener.security.protocol.map=CLIENT:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name=CLIENT",
            "advertised.listeners=CLIENT://localhost:0,PLAINTEXT://localhost:0",
            "ssl.client.auth=required",
            &format!("ssl.keystore.location={}", disk.path("store")),
            &format!("ssl.truststore.location={}", disk.path("trusted")),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:CN=admin",
        ];
        let settings = settings(&quorum, 1, disk.path("d").as_ref(), &extra);
        Self { broker: TestBroker::with_settings(settings.clone()), settings, quorum, disk }
    }

    /// Connects with the certificate `own`, and trusts only the certificate `server`.
    fn connect(&self, own: Option<&str>, server: &str) -> StreamOwned<ClientConnection, TcpStream> {
        let config = Config::default().with("ssl.truststore.location", self.disk.path(server));
        let own = own.map(|name| self.disk.path(name)).unwrap_or_default();
        let config = Arc::new(tls::client(&config.with(tls::KEY_STORE, own)).unwrap());
        let connection = ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
        let socket = TcpStream::connect(self.broker.addr).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        StreamOwned::new(connection, socket)
    }

    /// Returns whether the broker answers `ApiVersions`.
    fn serves(&self, own: Option<&str>, server: &str) -> bool {
        let mut stream = self.connect(own, server);
        let sent = stream.write_all(&framed(&[0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff]));
        sent.and_then(|()| stream.read_exact(&mut [0; 4])).is_ok()
    }
}

#[test]
fn only_dynamic_stores_apply_and_the_principals_remain() {
    let mut it = Fixture::start();
    let mut open = Client::over(it.connect(Some("admin"), "old"));
    assert_eq!(open.append("t", &["a"]), 0);
    let changes = [
        ("listener.name.client.ssl.client.auth", "none"),
        ("ssl.truststore.location", &it.disk.path("foreign")),
        (OWN_KEY_STORE, &it.disk.path("new")),
    ];
    it.quorum.commit(changes.map(|(key, value)| Message::broker_config(Some(1), key, Some(value))));
    eventually(|| it.serves(Some("guest"), "new"));
    assert!(!it.serves(None, "new") && !it.serves(Some("foreign"), "new"));
    let fetch = |user| Client::over(it.connect(Some(user), "new")).fetch("t", 0);
    assert_eq!(fetch("guest").error_code, 29);
    let records = fetch("admin").records.unwrap();
    assert!(!records.is_empty() && open.fetch("t", 0).records == Some(records));
    assert!(it.broker.stop());
    it.broker = TestBroker::with_settings(it.settings.clone());
    assert!(it.serves(Some("guest"), "new") && !it.serves(None, "new"));
}

#[test]
fn a_certificate_is_installed_only_if_it_has_the_host_and_is_trusted() {
    let it = Fixture::start();
    let read = |name| fs::read(it.disk.path(name)).unwrap();
    for unusable in ["guest", "foreign"] {
        it.disk.write("store", read(unusable));
        // The broker polls its stores once a second.
        thread::sleep(Duration::from_millis(1500));
        assert!(it.serves(Some("guest"), "old"), "{unusable}");
    }
    it.disk.write("trusted", ["trusted", "foreign"].map(read).concat());
    eventually(|| it.serves(Some("guest"), "foreign"));
}

#[test]
fn a_dynamic_config_that_would_not_apply_is_rejected() {
    let it = Fixture::start();
    let mut admin = Client::over(it.connect(Some("admin"), "old"));
    for (key, value, expected) in [
        (tls::KEY_STORE, &*it.disk.path("new"), "listener.name.NAME."),
        ("ssl.principal.mapping.rules", "RULE:.*/CN=admin/", "cannot be updated dynamically"),
        ("listener.security.protocol.map", "CLIENT:SASL_SSL", "restart"),
        ("listener.name.client.ssl.client.auth", "none", "restart"),
        (OWN_KEY_STORE, &it.disk.path("foreign"), "reject each other"),
        (OWN_KEY_STORE, &it.disk.path("guest"), "not valid for `localhost`"),
        (OWN_KEY_STORE, &it.disk.path("absent"), "cannot read"),
    ] {
        let mut request = alter_config("1", key, 0, Some(value));
        request.resources[0].resource_type = 4;
        let response = admin.call(1, &request).responses.remove(0);
        assert_eq!(response.error_code, 42, "{key}");
        assert!(response.error_message.unwrap().contains(expected), "{key}");
    }
}

#[test]
fn an_unusable_dynamic_store_is_named_at_startup() {
    const KEY: &str = "listener.name.client.ssl.keystore.key";
    let it = Fixture::start();
    assert!(it.broker.stop());
    it.quorum.commit([Message::broker_config(Some(1), KEY, Some("s3cret"))]);
    let reason = refusal(it.settings);
    assert!(
        reason.contains(KEY) && reason.contains("--delete-config") && !reason.contains("s3cret"),
        "{reason}"
    );
}

/// The CA's clock can be ahead of the broker's.
#[test]
#[expect(clippy::disallowed_methods, reason = "TLS checks validity against the system clock")]
fn a_certificate_that_is_not_valid_yet_is_installed_once_it_is() {
    let it = Fixture::start();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_before = (SystemTime::now() + Duration::from_secs(4)).into();
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().pem();
    it.disk.write("early", &certificate);
    it.disk.write("trusted", fs::read_to_string(it.disk.path("trusted")).unwrap() + &certificate);
    it.disk.write("store", key.serialize_pem() + &certificate);
    eventually(|| it.serves(Some("guest"), "early"));
}

#[test]
fn a_broker_that_its_peers_would_reject_does_not_start() {
    let Fixture { broker, settings, quorum, disk } = Fixture::start();
    broker.stop();
    fs::copy(disk.path("foreign"), disk.path("store")).unwrap();
    assert!(refusal(settings).contains("brokers would reject each other"));
    assert_eq!(quorum.state().registrations.len(), 1);
}
