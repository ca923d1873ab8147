//! SASL, certificate reloading and ACLs.

mod acls;
mod mutual_tls;

use std::fs;
use std::io::{Read, Write};
use std::time::Duration;

use alluvium_auth::jaas::parse_module;
use alluvium_auth::sasl::{ClientExchange, Login, Mechanism};
use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use testkit::eventually;

use crate::client::{Client, TestBroker, framed};
use crate::disk::Disk;
use crate::tls::Certificate;

const USERS: &str = r#"required user_app="s3cret" user_admin="s3cret";"#;
const PLAINTEXT_NAMES: &str = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT";
pub(crate) const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub(crate) const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// Returns the settings of a listener `CLIENT` with PLAIN and SCRAM-SHA-512.
fn listener(protocol: &str, extra: &[&str]) -> Vec<String> {
    let own = [
        format!("listener.security.protocol.map=CLIENT:{protocol},{PLAINTEXT_NAMES}"),
        "listener.name.client.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512".into(),
        format!("listener.name.client.plain.sasl.jaas.config={PLAIN} {USERS}"),
        format!("listener.name.client.scram-sha-512.sasl.jaas.config={SCRAM} {USERS}"),
    ];
    own.into_iter().chain(extra.iter().map(|it| (*it).to_owned())).collect()
}

pub(crate) fn standalone(protocol: &str, extra: &[&str]) -> Vec<String> {
    listener(protocol, &[&["listeners=CLIENT://127.0.0.1:0"], extra].concat())
}

pub(crate) fn refs(settings: &[String]) -> Vec<&str> {
    settings.iter().map(String::as_str).collect()
}

fn exchange(mechanism: Mechanism, user: &str, password: &str) -> (ClientExchange, Vec<u8>) {
    let module = parse_module(&format!("a.Module required username={user} password={password};"));
    ClientExchange::start(&Login::new(mechanism, &[module.unwrap()]).unwrap()).unwrap()
}

fn handshake<S: Read + Write>(
    client: &mut Client<S>,
    version: i16,
    mechanism: &'static str,
) -> i16 {
    client
        .call(version, &SaslHandshakeRequest::default().with_mechanism(mechanism.into()))
        .error_code
}

/// Authenticates, and returns the last response.
pub(crate) fn login<S: Read + Write>(
    client: &mut Client<S>,
    mechanism: Mechanism,
    user: &str,
    password: &str,
) -> SaslAuthenticateResponse {
    assert_eq!(handshake(client, 1, mechanism.name()), 0);
    let (mut exchange, mut message) = exchange(mechanism, user, password);
    loop {
        let response =
            client.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into()));
        match (response.error_code == 0).then(|| exchange.step(&response.auth_bytes).unwrap()) {
            Some(Some(next)) => (exchange, message) = next,
            _ => return response,
        }
    }
}

fn connect(broker: &TestBroker, user: &str) -> Client {
    let mut client = broker.client();
    assert_eq!(login(&mut client, Mechanism::Plain, user, "s3cret").error_code, 0);
    client
}

#[test]
fn only_an_authenticated_client_is_served() {
    let disk = Disk::new();
    let broker = disk.start("d", &refs(&standalone("SASL_PLAINTEXT", &[])));
    for mechanism in [Mechanism::Plain, Mechanism::ScramSha512] {
        let mut client = broker.client();
        assert_eq!(client.call(3, &ApiVersionsRequest::default()).error_code, 0);
        assert_eq!(login(&mut client, mechanism, "app", "s3cret").error_code, 0);
        assert_eq!(client.metadata("t").error_code, 0);
        assert_eq!(handshake(&mut client, 1, "PLAIN"), 34, "the session does not expire");
        let mut client = broker.client();
        assert_eq!(login(&mut client, mechanism, "app", "wrong").error_code, 58);
        assert!(client.is_closed());
    }
    let mut client = broker.client();
    assert_eq!(handshake(&mut client, 1, "SCRAM-SHA-256"), 33);
    assert!(client.is_closed());
    for has_handshake in [false, true] {
        let mut client = broker.client();
        assert!(!has_handshake || handshake(&mut client, 1, "PLAIN") == 0);
        client.send(12, &MetadataRequest::default());
        assert!(client.is_closed());
    }
    assert!(broker.client().is_closed_by(&20_000_u32.to_be_bytes()));
}

#[test]
fn a_version_0_handshake_is_followed_by_bare_messages() {
    let disk = Disk::new();
    let broker = disk.start("d", &refs(&standalone("SASL_PLAINTEXT", &[])));
    let mut client = broker.client();
    assert_eq!(handshake(&mut client, 0, "SCRAM-SHA-512"), 0);
    let mut next = Some(exchange(Mechanism::ScramSha512, "app", "s3cret"));
    while let Some((exchange, message)) = next {
        client.socket.write_all(&framed(&message)).unwrap();
        next = exchange.step(&client.receive_frame()).unwrap();
    }
    assert_eq!(client.metadata("t").error_code, 0);
}

#[test]
fn a_silent_client_is_disconnected() {
    let disk = Disk::new();
    let mut settings = disk.settings("d", &refs(&standalone("SASL_PLAINTEXT", &[])));
    settings.stall_ms = 50;
    assert!(TestBroker::with_settings(settings).client().is_closed());
}

#[test]
fn a_session_expires_unless_the_same_user_renews_it() {
    let disk = Disk::new();
    let short = "listener.name.client.plain.connections.max.reauth.ms=1";
    let settings = standalone("SASL_PLAINTEXT", &["connections.max.reauth.ms=600000", short]);
    let broker = disk.start("d", &refs(&settings));
    let mut client = broker.client();
    for _ in 0..2 {
        let response = login(&mut client, Mechanism::ScramSha512, "app", "s3cret");
        assert_eq!((response.error_code, response.session_lifetime_ms), (0, 600_000));
        assert_eq!(client.metadata("t").error_code, 0);
    }
    assert_eq!(login(&mut client, Mechanism::ScramSha512, "admin", "s3cret").error_code, 58);
    assert!(client.is_closed());
    let mut client = connect(&broker, "app");
    std::thread::sleep(Duration::from_millis(2));
    client.send(12, &MetadataRequest::default());
    assert!(client.is_closed());
}

#[test]
fn users_come_from_a_jaas_file_or_a_config_provider() {
    let disk = Disk::new();
    disk.write(
        "jaas",
        format!("KafkaServer {{ {PLAIN} required; }};\nclient.KafkaServer {{ {PLAIN} {USERS} }};"),
    );
    disk.write("secrets", "app=s3cret\n");
    let key = "listener.name.client.plain.sasl.jaas.config";
    let provided =
        format!("{key}={PLAIN} required user_app=\"${{vault:{}:app}}\";", disk.path("secrets"));
    let provider =
        "config.providers.vault.class=org.apache.kafka.common.config.provider.FileConfigProvider";
    disk.assert_refused(
        "d",
        &refs(&standalone("SASL_PLAINTEXT", &[&provided])),
        "config.providers",
    );
    let allow = |path| format!("config.providers.vault.param.allowed.paths={}", disk.path(path));
    for value in [provided.clone(), provided.replace("/secrets", "/secret/../secrets")] {
        let settings = standalone("SASL_PLAINTEXT", &[&value, provider, &allow("secret")]);
        disk.assert_refused("d", &refs(&settings), "allowed.paths");
    }
    for extra in [
        &[&*format!("{key}="), &format!("--jaas-config={}", disk.path("jaas"))][..],
        &[&provided, provider],
        &[&provided, provider, &allow("secrets")],
    ] {
        let broker = disk.start("d", &refs(&standalone("SASL_PLAINTEXT", extra)));
        assert_eq!(connect(&broker, "app").metadata("t").error_code, 0);
        assert!(broker.stop());
    }
}

#[test]
fn a_jaas_value_that_is_not_the_intended_password_stops_startup() {
    let disk = Disk::new();
    let flag = format!("--jaas-config={}", disk.path("jaas"));
    let no_key = "listener.name.client.plain.sasl.jaas.config=";
    let settings = standalone("SASL_PLAINTEXT", &[no_key, &flag]);
    let write = |password: &[u8]| {
        // Only the section in use is checked, and an empty one is not used.
        let others = b"// J\xfcrgen\nClient { a.B required tab=\"${user.home}\"; };\n";
        let own = format!("client.KafkaServer {{ }}; KafkaServer {{ {PLAIN} {USERS}");
        let own = format!("{} user_other=\"", own.trim_end_matches(';'));
        disk.write("jaas", [others, own.as_bytes(), password, b"\"; };"].concat());
    };
    for (password, expected) in [
        (&b"${s3cret}"[..], "system property"),
        (b"a${env:s3cret}b", "system property"),
        (b"s3cret\xe4", "not UTF-8"),
    ] {
        write(password);
        let output = disk.assert_refused("d", &refs(&settings), expected);
        assert!(output.contains("user_other") && !output.contains("s3cret"), "{output}");
    }
    write(b"}a${b");
    let broker = disk.start("d", &refs(&settings));
    assert_eq!(connect(&broker, "app").metadata("t").error_code, 0);
}

#[test]
fn unimplemented_authentication_stops_startup_without_revealing_secrets() {
    for (setting, expected) in [
        (
            "listener.name.client.sasl.enabled.mechanisms=PLAIN,OAUTHBEARER",
            "OAUTHBEARER is not implemented",
        ),
        (
            "listener.name.client.sasl.enabled.mechanisms=SCRAM-SHA-256",
            "scram-sha-256.sasl.jaas.config",
        ),
        (
            "listener.name.client.plain.sasl.jaas.config=a.Ldap required key=s3cret;",
            "PlainLoginModule",
        ),
        ("listener.name.client.plain.sasl.jaas.config=s3cret", "invalid JAAS config"),
        ("listener.name.client.plain.sasl.server.callback.handler.class=a.Handler", "Java plugins"),
        ("delegation.token.secret.key=s3cret", "delegation tokens"),
        (
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "--cluster",
        ),
    ] {
        let output = Disk::new().assert_refused(
            "d",
            &refs(&standalone("SASL_PLAINTEXT", &[setting])),
            expected,
        );
        assert!(!output.contains("s3cret"), "{output}");
    }
}

#[test]
fn a_replaced_key_store_is_served_and_a_corrupt_one_is_not() {
    let disk = Disk::new();
    let replace = || {
        let certificate = Certificate::new(disk.path("").as_ref());
        disk.write("store", certificate.files.each_ref().map(|it| fs::read(it).unwrap()).concat());
        certificate
    };
    let old = replace();
    let location = format!("ssl.keystore.location={}", disk.path("store"));
    let broker = disk.start("d", &refs(&standalone("SASL_SSL", &[&location])));
    let is_served = |certificate: &Certificate| {
        let mut stream = certificate.connect(broker.addr);
        stream.conn.complete_io(&mut stream.sock).is_ok()
    };
    let mut open = Client::over(old.connect(broker.addr));
    assert_eq!(login(&mut open, Mechanism::Plain, "app", "s3cret").error_code, 0);
    disk.write("store", "-----BEGIN CERTIFICATE-----");
    std::thread::sleep(Duration::from_millis(1200));
    assert!(is_served(&old));
    let new = replace();
    eventually(|| is_served(&new));
    assert!(!is_served(&old));
    assert_eq!(open.metadata("t").error_code, 0);
}

#[test]
fn a_scram_extension_gets_a_challenge() {
    let disk = Disk::new();
    let broker = disk.start("d", &refs(&standalone("SASL_PLAINTEXT", &[])));
    let mut client = broker.client();
    assert_eq!(handshake(&mut client, 1, "SCRAM-SHA-512"), 0);
    let first = "n,,n=app,r=nonce,tokenauth=false".into();
    let response = client.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(first));
    assert_eq!(response.error_code, 0);
    assert!(response.auth_bytes.starts_with(b"r=nonce"));
}
