//! Tests of reading the settings.

mod kafka_listeners;
mod sockets;

use super::*;

fn read(pairs: &[&str]) -> Result<Settings, SettingsError> {
    let set = pairs.iter().map(|&pair| pair.to_owned()).collect();
    Settings::read(&Args { data: Some("/d".into()), set, ..Args::default() })
}

#[test]
fn only_the_log_directory_is_required() {
    let settings = read(&[]).unwrap();
    assert_eq!(settings.logs.log_dirs(), [PathBuf::from("/d")]);
    assert_eq!(settings.listen.to_string(), "127.0.0.1:9092");
    assert!(Settings::read(&Args::default()).is_err());
}

#[test]
fn a_quoted_log_directory_is_refused() {
    let args = Args { set: vec![r#"log.dirs="/d""#.into()], ..Args::default() };
    let error = Settings::read(&args).unwrap_err().to_string();
    assert_eq!(error, r#"`log.dirs` is "/d", expected paths without quotes"#);
}

#[test]
fn server_properties_keys_are_applied() {
    let settings = read(&[
        "listeners=PLAINTEXT://:19092,CONTROLLER://:9093",
        "advertised.listeners=PLAINTEXT://example.org:29092",
        "node.id=3",
        "num.partitions=4",
        "auto.create.topics.enable=false",
        "log.retention.hours=1",
    ])
    .unwrap();
    assert_eq!(settings.listen.to_string(), "0.0.0.0:19092");
    assert_eq!(settings.advertise, Some(("example.org".to_owned(), 29092)));
    assert_eq!((settings.node_id, settings.partition_count), (Some(3), 4));
    assert!(!settings.auto_create_topics);
    assert_eq!(settings.logs.log_defaults().retention_ms(), Some(3_600_000));
}

#[test]
fn flags_override_the_file_and_a_missing_file_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("server.properties");
    let text = "# Kafka's\nlog.dirs=/file\nnum.partitions = 4\nnode.id=3\n";
    std::fs::write(&path, text).unwrap();
    let mut args = Args { config: Some(path), ..Args::default() };
    let settings = Settings::read(&args).unwrap();
    assert_eq!(settings.logs.log_dirs(), [PathBuf::from("/file")]);
    assert_eq!((settings.node_id, settings.partition_count), (Some(3), 4));

    args.set = vec!["num.partitions=5".to_owned()];
    args.data = Some("/flag".into());
    let settings = Settings::read(&args).unwrap();
    assert_eq!(settings.logs.log_dirs(), [PathBuf::from("/flag")]);
    assert_eq!((settings.node_id, settings.partition_count), (Some(3), 5));

    args.config = Some(folder.path().join("absent"));
    let refused = Settings::read(&args).unwrap_err().to_string();
    assert!(refused.contains("absent"), "{refused}");
}

#[test]
fn node_zero_an_unset_queue_limit_and_mixed_case_booleans_are_accepted() {
    let settings = read(&[
        "node.id=0",
        "queued.max.request.bytes=-1",
        "auto.create.topics.enable=False",
        "log.cleaner.enable=False",
    ])
    .unwrap();
    assert_eq!((settings.node_id, settings.max_in_flight_bytes), (Some(0), 256 << 20));
    assert!(!settings.auto_create_topics && !settings.logs.cleaner_enable());
}

#[test]
fn a_bad_value_names_its_key() {
    for (pair, key) in [
        ("num.partitions=0", "num.partitions"),
        ("auto.create.topics.enable=maybe", "auto.create.topics.enable"),
        ("listeners=nonsense", "listeners"),
        ("listeners=PLAINTEXT://a..b:1", "listeners"),
        ("log.segment.bytes=1", "`log.segment.bytes` is 1"),
        ("connections.max.idle.ms=soon", "connections.max.idle.ms"),
        ("group.max.session.timeout.ms=1", "group.min.session.timeout.ms"),
        ("offsets.topic.compression.codec=5", "offsets.topic.compression.codec"),
        ("nonsense", "--set"),
    ] {
        let refused = read(&[pair]).unwrap_err().to_string();
        assert!(refused.contains(key), "{pair}: {refused}");
    }
}

#[test]
fn any_value_can_come_from_a_config_provider() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("rack"), "zone-b\n").unwrap();
    std::fs::write(dir.path().join("node"), "id=7\nhost=broker7\n").unwrap();
    let (dir, package) = (dir.path().display(), "org.apache.kafka.common.config.provider");
    let settings = read(&[
        &format!("config.providers.file.class={package}.FileConfigProvider"),
        &format!("config.providers.dir.class={package}.DirectoryConfigProvider"),
        &format!("broker.rack=${{dir:{dir}:rack}}"),
        &format!("node.id=${{file:{dir}/node:id}}"),
        &format!("advertised.listeners=PLAINTEXT://${{file:{dir}/node:host}}:9092"),
        "plugin.license=${vault:license}",
    ])
    .unwrap();
    assert_eq!(settings.static_config().get("broker.rack"), Some("zone-b"));
    assert_eq!(settings.static_config().get("plugin.license"), Some("${vault:license}"));
    assert_eq!((settings.node_id, settings.advertise), (Some(7), Some(("broker7".into(), 9092))));
}

/// Returns the key that stops a cluster member with a TLS listener, given one more setting.
fn refused_with_tls(setting: &str) -> Option<String> {
    let set = [
        "node.id=1",
        "controller.quorum.voters=9@127.0.0.1:9093",
        "listeners=INNER://127.0.0.1:0",
        "listener.security.protocol.map=INNER:SSL,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name=INNER",
        "listener.name.inner.ssl.keystore.location=key.p12",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        setting,
    ];
    let (data, set) = (Some("/d".into()), set.map(String::from).into());
    match Settings::read(&Args { data, set, cluster: true, ..Args::default() }).err()? {
        SettingsError::Unsupported { key, .. } => Some(key),
        other => panic!("{setting}: {other}"),
    }
}

#[test]
fn a_key_that_kafka_ignores_is_refused_unless_it_is_harmless() {
    for setting in [
        "security.protocol=SSL",
        "security.protocol=SASL_SSL",
        "sasl.login.class=a.Login",
        "listener.name.other.ssl.provider=a",
        "ssl.key.credentials=file",
        "Num.Partitions=2",
    ] {
        assert_eq!(refused_with_tls(setting), None);
    }
    for setting in [
        "listener.name.INNER.ssl.client.auth=none",
        "Super.Users=User:app",
        "Allow.Everyone.If.No.Acl.Found=true",
        "ssl.truststore.path=ca.pem",
    ] {
        assert_eq!(refused_with_tls(setting).as_deref(), setting.split('=').next());
    }
}

#[test]
fn only_a_wildcard_listener_with_its_own_port_accepts_both_ip_versions() {
    for (pair, expected) in [
        ("listeners=A://:1,B://0.0.0.0:2", &[true, true][..]),
        ("listeners=A://0.0.0.0:1,B://[::]:1", &[false, false]),
        ("advertised.listeners=PLAINTEXT://broker:9092", &[true]),
        ("advertised.listeners=PLAINTEXT://localhost:9092", &[false]),
    ] {
        let all = read(&[pair, "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT"])
            .unwrap()
            .endpoints();
        assert_eq!(all.iter().map(|it| it.is_dual_stack).collect::<Vec<_>>(), expected, "{pair}");
    }
}
