//! Flags and security keys, which Kafka's `KafkaConfig` cannot judge.

use clap::Parser;

use crate::{Args, Settings, SettingsError};

const PEM: &str = "--tls-cert=c --tls-key=k";
const CLUSTER: &str = "--cluster node.id=1 controller.quorum.voters=9@localhost:9";
const MIXED: &str = "listeners=PLAINTEXT://:1,SSL://:2 ssl.keystore.location=k";
const PLAINTEXT: &str = "listeners=PLAINTEXT://:1";

/// Reads space-separated flags and `--set` values, with credentials for a `SASL_SSL` listener if
/// they name one.
fn read(base: &str, extra: &str) -> Result<Settings, SettingsError> {
    let words = base.split_whitespace().chain(extra.split_whitespace());
    let (flags, mut set): (Vec<_>, Vec<_>) = words.partition(|it| it.starts_with("--"));
    if extra.contains("SASL_SSL:") {
        set.push("sasl.enabled.mechanisms=PLAIN");
        set.push(
            "listener.name.sasl_ssl.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;",
        );
    }
    let mut args = Args::parse_from(["broker", "--data=/d"].into_iter().chain(flags));
    args.set = set.into_iter().map(String::from).collect();
    Settings::read(&args)
}

#[test]
fn a_setting_that_a_socket_would_not_enforce_is_refused() {
    for (base, setting) in [
        ("", "ssl.client.auth=required"),
        ("", "security.protocol=sasl_ssl"),
        ("", "--jaas-config=/dev/null"),
        ("", "listener.name.client.plain.sasl.jaas.config=secret"),
        ("--listen=127.0.0.1:1", "ssl.keystore.location=k"),
        (PEM, "sasl.enabled.mechanisms=PLAIN"),
        (PEM, "advertised.listeners=SASL_SSL://h:1"),
        (PEM, "listener.name.ssl.ssl.client.auth=required"),
        (PEM, "advertised.listeners=SSL://h:1 listener.name.ssl.ssl.client.auth=required"),
        ("listeners=SSL://:1 ssl.keystore.location=k", "advertised.listeners=SASL_SSL://h:1"),
        (PLAINTEXT, "listener.name.plaintext.ssl.client.auth=required"),
        (PLAINTEXT, "listener.name.plaintext.scram-sha-256.sasl.jaas.config=secret"),
        (MIXED, "--listen=127.0.0.1:2"),
        (MIXED, "--advertise=h:2 advertised.listeners=SSL://h:2"),
        (MIXED, "--advertise=h:2"),
        (MIXED, "advertised.listeners=PLAINTEXT://h:1,SSL://h:1"),
        ("", "--advertise=SSL://h:1"),
        ("", "sasl.kerberos.service.name=kafka"),
        (PLAINTEXT, "--jaas-config=/dev/null"),
        ("", "kafka_listeners=SSL://:1"),
        ("", "export=KAFKA_CFG_SASL_JAAS_CONFIG=secret"),
        ("", "\"listeners\"=\"SSL://:1\","),
        (
            "listeners=A_B://:1 listener.security.protocol.map=A_B:SSL ssl.keystore.location=k",
            "listener.name.a.b.ssl.client.auth=required",
        ),
        (CLUSTER, "ssl.keystore.location=k"),
        (CLUSTER, "listener.name.controller.plain.sasl.jaas.config=secret"),
    ] {
        let error = read(base, setting).expect_err(setting).to_string();
        let expected = format!("cannot honour `{}`", setting.split_once('=').unwrap().0);
        assert!(error.starts_with(&expected) && !error.contains("secret"), "{setting}: {error}");
    }
}

#[test]
fn a_secured_cluster_member_must_map_its_controller_listener() {
    for extra in [MIXED, "sasl.mechanism.controller.protocol=PLAIN"] {
        let error = read(CLUSTER, extra).unwrap_err().to_string();
        assert!(error.contains("add `CONTROLLER:PROTOCOL`"), "{error}");
    }
}

#[test]
fn a_partial_config_that_exposes_nothing_is_accepted() {
    for (base, extra) in [
        (PEM, "advertised.listeners=SSL://h:1 ssl.client.auth=required"),
        (PEM, "listeners=SASL_SSL://:1 advertised.listeners=SASL_SSL://h:1,SSL://h:2"),
        (PLAINTEXT, "ssl.keystore.location=k sasl.enabled.mechanisms=PLAIN"),
        ("advertised.listeners=HOST://h:1", "listener.security.protocol.map=HOST:PLAINTEXT"),
        ("", "sasl.enabled.mechanisms=GSSAPI ssl.client.auth=none security.protocol=PLAINTEXT"),
        (CLUSTER, "listeners=PLAINTEXT://:1,CONTROLLER://:2"),
    ] {
        read(base, extra).expect(extra);
    }
}

#[test]
fn a_plaintext_listener_never_advertises_the_address_of_a_secured_one() {
    let settings = read(MIXED, "--listen=127.0.0.1:1 advertised.listeners=SSL://h:2").unwrap();
    assert_eq!(settings.advertise, None);
}
