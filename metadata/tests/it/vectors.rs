//! Every version of every record type, compared with Kafka's encoders and JSON converters.

use alluvium_metadata::{Coordinator, ImageBuilder, Message, Schema, schemas};

const FILES: [&str; 7] =
    ["consumer_protocol", "group", "kraft", "remote_log", "share", "streams_group", "transaction"];

struct Vector {
    schema: &'static Schema,
    version: i16,
    bytes: Vec<u8>,
    json: String,
}

fn vectors(file: &str) -> Vec<Vector> {
    let parse = |line: &str| {
        let parts: Vec<_> = line.splitn(4, ' ').collect();
        let byte = |at| u8::from_str_radix(&parts[2][at..at + 2], 16).unwrap();
        Vector {
            schema: schemas::all().find(|schema| schema.name() == parts[0]).unwrap(),
            version: parts[1].parse().unwrap(),
            bytes: (0..parts[2].len()).step_by(2).map(byte).collect(),
            json: parts[3].to_owned(),
        }
    };
    let path = format!("{}/tests/golden/4.4.0/{file}.txt", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap().lines().map(parse).collect()
}

fn all() -> Vec<Vector> {
    FILES.into_iter().flat_map(vectors).collect()
}

#[test]
fn every_version_of_every_schema_has_a_vector() {
    let all = all();
    for schema in schemas::all() {
        for version in 0..=schema.latest_version() {
            let covered = all.iter().any(|it| it.schema == schema && it.version == version);
            assert!(covered, "{schema:?} version {version}");
        }
    }
}

#[test]
fn json_and_encoding_match_kafka() {
    for Vector { schema, version, bytes, json } in all() {
        let message = Message::decode(schema, &bytes).unwrap();
        assert_eq!(message.version(), version, "{schema:?}");
        assert_eq!(message.json().to_string(), json, "{schema:?}");
        assert_eq!(message.encode().unwrap(), bytes, "{message:?}");
    }
}

#[test]
fn each_log_resolves_its_own_record_types() {
    for vector in vectors("kraft") {
        assert_eq!(Message::decode_metadata(&vector.bytes).unwrap().schema(), vector.schema);
    }
    for vector in vectors("remote_log") {
        assert_eq!(Message::decode_remote_log(&vector.bytes).unwrap().schema(), vector.schema);
    }
    for (file, coordinator) in [
        ("group", Coordinator::Group),
        ("streams_group", Coordinator::Group),
        ("share", Coordinator::Share),
        ("transaction", Coordinator::Transaction),
    ] {
        let (keys, values): (Vec<_>, Vec<_>) =
            vectors(file).into_iter().partition(|it| it.schema.name().ends_with("Key"));
        for value in values {
            let id = value.schema.record_type();
            let key = keys.iter().find(|key| key.schema.record_type() == id).unwrap();
            let record = coordinator.decode(&key.bytes, Some(&value.bytes)).unwrap();
            assert_eq!(record.key.schema(), key.schema);
            assert_eq!(record.value.unwrap().schema(), value.schema);
            assert_eq!(coordinator.decode(&key.bytes, None).unwrap().value, None);
        }
    }
}

#[test]
fn the_image_accepts_every_record_type_and_version() {
    let mut builder = ImageBuilder::new();
    for vector in vectors("kraft").iter().filter(|it| !it.schema.name().contains("Transaction")) {
        assert_eq!(builder.apply(&vector.bytes), Ok(()), "{}", vector.json);
    }
}

#[test]
fn every_truncated_record_is_rejected() {
    for Vector { schema, bytes, .. } in all() {
        for len in 0..bytes.len() {
            assert!(Message::decode(schema, &bytes[..len]).is_err(), "{schema:?} at {len}");
        }
    }
}

#[test]
fn a_corrupted_record_is_rejected_or_round_trips() {
    for Vector { schema, bytes, .. } in all() {
        for (at, byte) in (0..bytes.len()).flat_map(|at| [(at, 0), (at, 0x7f), (at, 0xff)]) {
            let mut corrupt = bytes.clone();
            corrupt[at] = byte;
            let Ok(message) = Message::decode(schema, &corrupt) else { continue };
            let again = Message::decode(schema, &message.encode().unwrap()).unwrap();
            assert_eq!(again.json().to_string(), message.json().to_string());
        }
    }
}

#[test]
fn doubles_use_java_notation() {
    for (number, text) in [
        (1024.0, "1024.0"),
        (9_999_999.5, "9999999.5"),
        (1e7, "1.0E7"),
        (0.001, "0.001"),
        (-0.000_25, "-2.5E-4"),
        (f64::NAN, "\"NaN\""),
        (f64::NEG_INFINITY, "\"-Infinity\""),
    ] {
        let quota = Message::new(&schemas::CLIENT_QUOTA_RECORD).with("Value", number);
        let expected = format!(r#"{{"entity":[],"key":"","value":{text},"remove":false}}"#);
        assert_eq!(quota.json().to_string(), expected);
    }
}
