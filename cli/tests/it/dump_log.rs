//! `dump-log` against the output of Kafka's tool, and the decoding of internal topics in `dump`.

use std::fs;
use std::os::unix::process::CommandExt;

use serde_json::json;

use crate::disk::copy;
use crate::fixture::Host;
use crate::process::command;

const ORDERS: &str = "data/orders-0/00000000000000000000.log";
const API: &str = "org.apache.kafka.tools.api";

#[test]
fn every_decoder_prints_what_kafka_printed() {
    let host = Host(copy("internal"));
    for decoder in [
        "offsets",
        "transaction-log",
        "cluster-metadata",
        "remote-log-metadata",
        "share-group-state",
    ] {
        let expected = host.text(&format!("expected/{decoder}-decoder.txt"));
        let files: Vec<_> = expected.lines().filter_map(|it| it.strip_prefix("Dumping ")).collect();
        let run =
            host.exits(0, &format!("dump-log --{decoder}-decoder --files {}", files.join(",")));
        assert_eq!(run.text(), expected);
    }
}

#[test]
fn kafkas_option_syntax_and_program_names_are_accepted() {
    let host = Host(copy("internal"));
    let expected = host.exits(0, &format!("dump --format kafka --print-data-log {ORDERS}")).stdout;
    for line in [
        "-print-data-log -files @",
        "--files=@,, --print-data-log --print-data-log=no",
        "--key-decoder-class -files=@",
        "stray --files @ --value-decoder-class -- --offsets-decoder",
    ] {
        let run = host.exits(0, &format!("dump-log {}", line.replace('@', ORDERS)));
        assert_eq!(run.stdout, expected, "{line}");
    }
    for name in ["kafka-dump-log", "/opt/kafka/bin/kafka-dump-log.sh"] {
        let mut tool = command(host.0.path(), &["--print-data-log", "--files", ORDERS]);
        assert_eq!(tool.arg0(name).output().unwrap().stdout, expected);
    }
}

#[test]
fn number_decoders_read_a_big_endian_prefix() {
    let classes =
        format!("--key-decoder-class {API}.IntegerDecoder --value-decoder-class {API}.LongDecoder");
    let run = Host(copy("internal")).exits(0, &format!("dump-log --files {ORDERS} {classes}"));
    let (key, value) = (i32::from_be_bytes(*b"key-"), i64::from_be_bytes(*b"00000000"));
    assert!(run.text().ends_with(&format!(" key: {key} payload: {value}\n")));
}

#[test]
fn errors_name_their_cause_and_exit_with_one() {
    let host = Host(copy("internal"));
    for (line, cause) in [
        ("", "--files"),
        ("--files 7.log", "7.log"),
        ("--files @ --deep", "--deep"),
        ("--files @ --max-bytes 2147483648", "at most 2147483647"),
        ("--files @ --value-decoder-class com.example.Avro", "JVM class `com.example.Avro`"),
        ("--files @ --key-decoder-class %.LongDecoder", "offset 0: LongDecoder needs 8 bytes"),
        ("--offsets-decoder --files data/__cluster_metadata-0/00000000000000000000.log", "no key"),
    ] {
        let run =
            host.exits(1, &format!("dump-log {}", line.replace('@', ORDERS).replace('%', API)));
        run.assert_stderr(cause);
    }
}

#[test]
fn corruption_that_kafka_tolerates_exits_with_zero() {
    let host = Host(copy("internal"));
    host.edit(ORDERS, |log| {
        log[100] ^= 1;
        log.pop();
    });
    let run = host.exits(0, &format!("dump-log --files {ORDERS}"));
    assert!(run.text().contains("isvalid: false") && run.text().contains("invalid bytes"));
    assert_eq!(host.exits(1, &format!("dump --format kafka {ORDERS}")).stdout, run.stdout);
}

#[test]
fn the_table_decodes_internal_topics_unless_raw() {
    let host = Host(copy("internal"));
    for (partition, text) in [
        ("__consumer_offsets-0", r#"GroupMetadata {"group":"retired"} = null"#),
        ("__transaction_state-0", r#""transactionStatus":"PrepareAbort""#),
        ("__cluster_metadata-0", r#"TopicRecord {"name":"orders""#),
        ("__remote_log_metadata-0", "RemoteLogSegmentMetadataUpdateRecord {"),
        ("__share_group_state-0", r#"ShareUpdate {"groupId":"workers""#),
    ] {
        assert!(host.exits(0, &format!("dump data/{partition}")).text().contains(text), "{text}");
        assert!(!host.exits(0, &format!("dump --raw data/{partition}")).text().contains(text));
    }
}

#[test]
fn jsonl_adds_decoded_records_on_request() {
    let host = Host(copy("internal"));
    let line = "dump --format jsonl --decode data/__consumer_offsets-0";
    let mut record = host.json(line).swap_remove(1);
    let decoded = record.as_object_mut().unwrap().remove("decoded").unwrap();
    assert_eq!(decoded["key"], json!({"group": "etl", "topic": "orders", "partition": 0}));
    assert_eq!(decoded["value"]["offset"], 2);
    assert_eq!(record, host.json(&line.replace("--decode", ""))[1]);

    let offsets = ORDERS.replace("orders", "__consumer_offsets");
    fs::copy(host.path(ORDERS), host.path(&offsets)).unwrap();
    assert_eq!(host.json(line)[1]["decoded"]["error"], "unknown record type 27493");
    assert!(host.run(&format!("dump {offsets}")).text().contains("\"key-00\" = "));
}
