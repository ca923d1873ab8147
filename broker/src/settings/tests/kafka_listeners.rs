//! Compares the sockets of generated configs with the verdicts of Kafka's `KafkaConfig`.

use std::collections::BTreeMap;
use std::path::Path;

use crate::{Args, Settings};

const TABLE: &str = include_str!("../../../tests/golden/4.4.0/listeners/verdicts.tsv");
/// Kafka's default map lists every protocol without asking for one.
const STOCK_MAP: &str = "SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
const NODE: &str = "node.id=1 controller.quorum.bootstrap.servers=localhost:6";
const KEY_STORE: &str = "ssl.keystore.location=key.p12";
const MECHANISMS: &str = "sasl.enabled.mechanisms=PLAIN \
    sasl.mechanism.inter.broker.protocol=PLAIN sasl.mechanism.controller.protocol=PLAIN";
const JAAS: &str = "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule \
    required username=a password=b user_a=b; };";

#[test]
fn a_secured_config_opens_only_the_plaintext_sockets_that_kafka_opens() {
    let jaas = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&jaas, JAAS).unwrap();
    let mut wrong = Vec::new();
    for (config, kafka) in table() {
        let with_key = format!("{config} {KEY_STORE}");
        // Unused credentials can stop startup, which would hide every other rule.
        let ours = sockets(&with_key, Some(jaas.path()))
            .or_else(|| sockets(&with_key, None))
            .or_else(|| sockets(&config, None));
        let text = config.to_ascii_uppercase().replace(STOCK_MAP, "");
        let is_unwanted = |socket: &str| match socket {
            "controller:PLAINTEXT" => !text.contains("CONTROLLER:PLAINTEXT"),
            socket => socket.ends_with(":PLAINTEXT"),
        };
        let is_valid = match (&ours, kafka) {
            // Kafka starts, and then connects without TLS to a TLS listener.
            (Some(ours), Some(kafka)) if text.contains("PLAINTEXT:SSL") => {
                *ours == kafka.replace("brokers:PLAINTEXT", "brokers:SSL")
            }
            (Some(ours), Some(kafka)) => ours == kafka,
            (Some(ours), None) if text.contains("SSL") || text.contains("SASL") => {
                !ours.split(' ').any(is_unwanted)
            }
            // Kafka starts, and then connects with TLS to a plaintext listener.
            (None, Some(_)) => text.contains("SSL:PLAINTEXT") && text.contains("PROTOCOL=SSL"),
            (_, None) => true,
        };
        if !is_valid {
            wrong.push(format!("{config}: {ours:?}, but Kafka has {kafka:?}"));
        }
    }
    assert!(wrong.is_empty(), "{} configs: {:#?}", wrong.len(), &wrong[..wrong.len().min(20)]);
}

/// Iterates over the configs, each with Kafka's sockets unless Kafka refuses it.
fn table() -> impl Iterator<Item = (String, Option<&'static str>)> {
    let rows = |kind| TABLE.lines().filter_map(move |line| line.strip_prefix(kind));
    let configs = rows("axis\t").fold(vec![String::new()], |heads, axis| {
        let extend = |head| axis.split('\t').map(move |it| format!("{head} {it}"));
        heads.iter().flat_map(extend).collect()
    });
    let verdicts: BTreeMap<_, _> = rows("verdict\t").filter_map(|it| it.split_once('\t')).collect();
    let cells: Vec<_> = rows("cells\t").flat_map(|it| it.matches(|_| true)).collect();
    assert_eq!(configs.len(), cells.len());
    configs.into_iter().zip(cells.into_iter().map(move |it| (it != ".").then(|| verdicts[it])))
}

/// Returns the sockets in the table's notation, or `None` if the broker refuses the config.
fn sockets(config: &str, jaas: Option<&Path>) -> Option<String> {
    let pairs = [config, NODE, jaas.map_or("", |_| MECHANISMS)].join(" ");
    let args = Args {
        data: Some("/d".into()),
        set: pairs.split(' ').filter(|it| it.contains('=')).map(String::from).collect(),
        cluster: config.contains("process.roles"),
        jaas_config: jaas.map(Into::into),
        ..Args::default()
    };
    let settings = Settings::read(&args).ok()?;
    let endpoints = settings.endpoints();
    let mut all: Vec<_> =
        endpoints.iter().map(|it| (it.bind.port().to_string(), &it.channel)).collect();
    if let Some(it) = &settings.cluster {
        all.extend([("controller".into(), &it.controller), ("brokers".into(), &it.inter_broker)]);
    }
    let all = all.iter().map(|(label, channel)| format!("{label}:{}", channel.protocol.name()));
    Some(all.collect::<Vec<_>>().join(" "))
}
