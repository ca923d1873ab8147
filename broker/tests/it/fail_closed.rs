//! Security and safety settings are enforced, or they stop startup before any write.

use std::process::{Command, Stdio};

use crate::client::{batch, produce};
use crate::disk::{Disk, Killed, stderr_lines};

#[test]
fn secure_listener_is_never_served_as_plaintext() {
    for (settings, expected) in [
        ("listeners=SASL_SSL://127.0.0.1:0", "SASL"),
        ("listeners=sasl_plaintext://127.0.0.1:0", "SASL"),
        ("listeners=SSL://127.0.0.1:0", "--tls-cert"),
        ("listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0", "--tls-cert"),
        ("listeners=PUBLIC://127.0.0.1:0", "listener.security.protocol.map"),
        ("listeners=A://127.0.0.1:0 listener.security.protocol.map=a:SASL_SSL", "SASL"),
        ("listener.security.protocol.map=PLAINTEXT:SSL", "--tls-cert"),
        ("listener.security.protocol.map=PLAINTEXT=SSL", "NAME:PROTOCOL"),
        ("listeners=RAFT://127.0.0.1:0 controller.listener.names=RAFT", "non-controller"),
        ("advertised.listeners=SSL://localhost:0", "--tls-cert"),
        ("security.inter.broker.protocol=SASL_SSL", "SASL"),
        ("inter.broker.listener.name=SSL", "--tls-cert"),
    ] {
        Disk::new().assert_refused("d", &settings.split(' ').collect::<Vec<_>>(), expected);
    }
}

/// Container images derive `listeners` from `advertised.listeners`, so their configs omit it.
#[test]
fn a_complete_sasl_config_without_listeners_is_refused() {
    let config = [
        "advertised.listeners=SASL_PLAINTEXT://localhost:0",
        "sasl.enabled.mechanisms=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;",
    ];
    Disk::new().assert_refused("d", &config, "`listeners` lacks SASL_PLAINTEXT");
    Disk::new().assert_refused("d", &config[1..], "set `listeners`");
}

#[test]
fn unimplemented_setting_is_named_without_revealing_secrets() {
    for setting in [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "create.topic.policy.class.name=a.Policy",
        "alter.config.policy.class.name=a.Policy",
        "principal.builder.class=a.Builder",
        "client.quota.callback.class=a.Callback",
        "security.providers=a.Provider",
        "max.connections.per.ip=0",
        "max.connections.per.ip.overrides=localhost",
        "max.connection.creation.rate=fast",
        "default.replication.factor=3",
        "remote.log.storage.system.enable=TRUE",
        "cordoned.log.dirs=*",
        "process.roles=controller",
        "delete.topic.enable=no",
        "min.insync.replicas=0",
    ] {
        let (key, _) = setting.split_once('=').unwrap();
        let output = Disk::new().assert_refused("d", &[setting], &format!("`{key}`"));
        assert!(!output.contains("s3cret"), "{output}");
    }
}

#[test]
fn a_setting_stops_startup_only_if_a_listener_uses_it() {
    let disk = Disk::new();
    let unused = [
        "listeners=PLAINTEXT://127.0.0.1:0",
        "super.users=User:admin",
        "allow.everyone.if.no.acl.found=false",
        "sasl.enabled.mechanisms=GSSAPI,PLAIN",
        "sasl.jaas.config=s3cret",
        "listener.name.other.scram-sha-256.sasl.jaas.config=s3cret",
        "delegation.token.secret.key=s3cret",
        "ssl.keystore.password=s3cret",
        "ssl.client.auth=required",
        "ssl.clinet.auth=required",
        "listener.name.plaintext.ssl.client.auth=requested",
        "listener.name.plaintext.sasl.enabled.mechanisms=none",
        "ssl.key.password=${vault:key}",
    ];
    assert_eq!(disk.start("d", &unused).client().metadata("t").error_code, 0);
    let sasl = [
        "listeners=A://127.0.0.1:0",
        "listener.security.protocol.map=A:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=GSSAPI",
        "listener.name.a.sasl.enabled.mechanisms=PLAIN",
        "listener.name.a.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;",
        "listener.name.a.oauthbearer.sasl.server.callback.handler.class=a.Handler",
    ];
    assert!(disk.start("e", &sasl).stop());
    for key in [
        "delegation.token.secret.key",
        "listener.name.a.plain.sasl.server.callback.handler.class",
        "sasl.typo",
    ] {
        let setting = format!("{key}=s3cret");
        let output = Disk::new().assert_refused("d", &[&sasl[..], &[&setting]].concat(), key);
        assert!(!output.contains("s3cret"), "{output}");
    }
}

#[test]
fn file_encoding_and_key_case_do_not_hide_a_setting() {
    let text = "\u{feff}Authorizer.Class.Name = a.Authorizer \r\n";
    let utf16: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), &utf16] {
        let disk = Disk::new();
        disk.write("config", bytes);
        let config = format!("--config={}", disk.path("config"));
        disk.assert_refused("d", &[&config], "authorizer.class.name");
    }
}

#[test]
fn a_member_config_does_not_run_as_a_cluster_of_its_own() {
    let disk = Disk::new();
    let member = ["process.roles=broker", "node.id=4", "controller.listener.names=CONTROLLER"];
    disk.assert_refused("d", &member, "start the broker with --cluster");
    assert!(disk.start("d", &member[1..]).stop());
    disk.assert_refused("d", &member, "start the broker with --cluster");
    let voters = "controller.quorum.voters=1@127.0.0.1:1,2@127.0.0.1:2,3@127.0.0.1:3";
    disk.assert_refused("d", &[voters], "start the broker with --cluster");
}

#[test]
fn the_mount_point_of_a_managers_missing_disk_is_not_formatted() {
    let disk = Disk::new();
    let dirs = ["a", "b"].map(|it| disk.path(it).into()).to_vec();
    let config = alluvium_log_manager::BrokerConfig::builder().log_dirs(dirs).build().unwrap();
    alluvium_log_manager::LogManager::start(config).unwrap().stop(None).unwrap();
    std::fs::remove_dir_all(disk.path("b")).unwrap();
    disk.assert_refused("a,b", &[], "a disk that held logs was not found");
}

#[test]
fn ignored_directories_are_named_at_startup() {
    let disk = Disk::new();
    let stray = format!("orders-0.{:032}-stray", 7);
    for dir in ["payments", &stray] {
        disk.write(&format!("d/{dir}/file"), "data");
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_alluvium-broker"));
    command.args(["--listen=127.0.0.1:0", "--data", &disk.path("d")]).env_remove("RUST_LOG");
    let mut broker = Killed(command.stderr(Stdio::piped()).spawn().unwrap());
    let startup = stderr_lines(&mut broker.0).take_while(|it| !it.contains("listening="));
    let ignored: Vec<_> = startup.filter(|it| it.contains("ignoring")).collect();
    for dir in ["payments", &stray] {
        assert!(ignored.iter().any(|it| it.contains(dir)), "{dir}: {ignored:?}");
    }
}

#[test]
fn stock_kraft_config_starts_and_restarts() {
    let disk = Disk::new();
    disk.write(
        "config",
        "process.roles=broker,controller\nnode.id=1\n\
         controller.quorum.bootstrap.servers=localhost:9093\n\
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
         advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
         inter.broker.listener.name=PLAINTEXT\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,\
         SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL\n\
         num.network.threads=3\nsocket.request.max.bytes=104857600\n\
         offsets.topic.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         log.retention.hours=168\nlog.segment.bytes=1073741824\n",
    );
    for offset in 0..2 {
        let broker = disk.start("d", &[&format!("--config={}", disk.path("config"))]);
        assert_eq!(broker.client().metadata("t").error_code, 0);
        assert_eq!(broker.client().append("t", &["a"]), offset);
        assert!(broker.stop());
    }
}

#[test]
fn neutral_values_and_controller_security_are_accepted() {
    let set = [
        "authorizer.class.name=",
        "ssl.client.auth=NONE",
        "ssl.enabled.protocols=TLSv1.3, TLSv1.2",
        "queued.max.request.bytes=-1",
        "broker.id=0",
        "controller.listener.names=RAFT",
        "listeners=RAFT://localhost:0, INNER://localhost:0, OUTER://localhost:0",
        "advertised.listeners=OUTER://localhost:2,INNER://localhost:1",
        "listener.security.protocol.map=RAFT:SSL, INNER:PLAINTEXT, OUTER:PLAINTEXT",
        "listener.name.raft.ssl.client.auth=required",
        "listener.name.inner.max.connections=7",
    ];
    let settings = Disk::new().settings("d", &set);
    assert_eq!(settings.advertise, Some(("localhost".into(), 1)));
    assert_eq!((settings.node_id, settings.max_connections), (Some(0), 7));
}

#[test]
fn occupied_port_and_wrong_node_id_leave_the_disk_untouched() {
    let disk = Disk::new();
    disk.format("d", "");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap().to_string();
    disk.assert_refused("d", &[&format!("--metrics={addr}")], &addr);
    disk.assert_refused("new,d", &["node.id=2"], "belongs to node 1");
}

#[test]
fn ssl_listener_works_with_pem_files_but_not_with_unenforceable_settings() {
    let disk = Disk::new();
    let [cert, key] = ["cert", "key"].map(|it| format!("--tls-{it}={}.pem", disk.path(it)));
    let ssl = [&cert, &key, "listeners=SSL://127.0.0.1:0", "ssl.keystore.location=unused.jks"];
    disk.assert_refused("d", &ssl, "cert.pem");
    let certificate = crate::tls::Certificate::new(disk.path("").as_ref());
    for (stricter, expected) in [
        ("listeners=SASL_SSL://127.0.0.1:0", "GSSAPI is not implemented"),
        ("listener.name.ssl.ssl.client.auth=required", "requires a trust store"),
        ("ssl.client.auth.mode=required", "is not implemented"),
        ("ssl.enabled.protocols=TLSv1.1", "expected TLSv1.2 or TLSv1.3"),
        ("ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA", "no listed suite"),
        ("ssl.engine.factory.class=a.Factory", "is not implemented"),
    ] {
        disk.assert_refused("d", &[&ssl[..], &[stricter]].concat(), expected);
    }
    let broker = disk.start("d", &ssl);
    let mut client = crate::client::Client::over(certificate.connect(broker.addr));
    assert_eq!(client.metadata("t").error_code, 0);
}

#[test]
fn disabled_topic_deletion_is_enforced_in_every_version() {
    let disk = Disk::new();
    let broker = disk.start("d", &["delete.topic.enable= False "]);
    let mut client = broker.client();
    let id = client.metadata("t").topic_id;
    for (version, code) in [(1, 42), (2, 42), (3, 73), (4, 73), (5, 73)] {
        assert_eq!(client.delete(version, "t"), code);
    }
    assert_eq!(client.delete_by_id(id), 73);
    assert_eq!(client.metadata("t").topic_id, id);
}

#[test]
fn min_insync_replicas_is_capped_at_the_replica_count() {
    let disk = Disk::new();
    let broker = disk.start("d", &["min.insync.replicas=2"]);
    let mut client = broker.client();
    client.create("t", 1);
    assert_eq!(client.produce("t", batch(&["a"])).error_code, 0);
    assert_eq!(client.produce_one(9, &produce("t", 1, batch(&["a"]))).error_code, 0);
    assert_eq!(client.set_config("t", "min.insync.replicas", "two"), 40);
    assert_eq!(client.set_config("t", "min.insync.replicas", " 3"), 0);
    assert_eq!(client.append("t", &["b"]), 2);
}

#[test]
fn clients_cannot_enable_tiered_storage() {
    let disk = Disk::new();
    let broker = disk.start("d", &[]);
    broker.client().create("t", 1);
    assert_eq!(broker.client().set_config("t", "remote.storage.enable", "true"), 40);
}
