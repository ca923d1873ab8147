//! Errors for malformed input and for messages that do not fit their schema.

use alluvium_metadata::{Coordinator, Message, MetadataError, schemas};
use alluvium_record_format::Uuid;

#[test]
fn decode_errors_name_the_cause() {
    let cases: [(&[u8], &str); 11] = [
        (&[], "malformed record at byte 0 (header): unexpected end of input"),
        (&[0xff; 9], "malformed record at byte 5 (header): number out of range"),
        (&[0, 2, 0], "unsupported metadata frame version 0 (expected 1)"),
        (&[1, 99, 0], "unknown record type 99"),
        (&[1, 2, 1], "unsupported TopicRecord version 1 (supported: 0..=0)"),
        (&[1, 2, 0, 0], "malformed TopicRecord at byte 4 (Name): null is not allowed"),
        (&[1, 2, 0, 2, 0xff], "(Name): invalid UTF-8"),
        (&[1, 2, 0, 0x81, 0x80, 2], "string of 32768 bytes exceeds the limit of 32767"),
        (&[1, 20, 0, 0, 7, 7], "(end of record): 2 trailing bytes"),
        (&[1, 23, 0, 1, 0, 3, 1, 7, 7], "(Name): 2 trailing bytes"),
        (&[1, 14, 0, 0xff, 0xff, 0xff, 0xff, 0x0f], "(Entity): unexpected end of input"),
    ];
    for (bytes, expected) in cases {
        let error = Message::decode_metadata(bytes).unwrap_err().to_string();
        assert!(error.ends_with(expected), "{error}");
    }
    assert_eq!(Coordinator::Share.decode(&[0, 2], None), Err(MetadataError::UnknownType(2)));
    assert!(Message::decode(&schemas::END_TRANSACTION_RECORD, &[1, 20, 0, 0]).is_err());
}

#[test]
fn an_array_over_the_value_limit_is_rejected() {
    // A `ClientQuotaRecord` that declares 2^22 entities and has the bytes for them.
    let bytes = [vec![1, 14, 0, 0x81, 0x80, 0x80, 2], [1, 0, 0].repeat(1 << 22)].concat();
    let error = Message::decode_metadata(&bytes).unwrap_err().to_string();
    assert!(error.ends_with("byte 7 (Entity): more than 4194304 values in one message"), "{error}");
}

#[test]
fn unknown_tags_are_skipped() {
    let record = Message::decode_metadata(&[1, 23, 0, 2, 0, 2, 2, b'a', 9, 1, 0xff]).unwrap();
    assert_eq!(record, Message::new(&schemas::BEGIN_TRANSACTION_RECORD).with("name", "a"));
}

#[test]
fn encode_errors_name_the_field() {
    let id = Uuid::default();
    let partition = || Message::partition(id, 0, &[1]);
    for (message, expected) in [
        (partition().with("Owner", 1), "`Owner`: no such field"),
        (partition().with("Leader", "1"), "`Leader`: wrong type"),
        (partition().with("Leader", i64::MAX), "`Leader`: number out of range"),
        (partition().with("Isr", None::<Vec<i32>>), "`Isr`: null is not allowed"),
        (partition().with_version(0), "`Directories`: not supported in version 0"),
        (partition().with_version(-1), "unsupported PartitionRecord version -1"),
        (Message::topic(&"x".repeat(32_768), id), "`Name`: string of 32768 bytes"),
    ] {
        let error = message.encode().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_ignorable_field_is_dropped_in_an_older_version() {
    let commit = Message::new(&schemas::OFFSET_COMMIT_VALUE).with_version(2);
    assert_eq!(commit.encode().unwrap(), commit.with("leaderEpoch", 5).encode().unwrap());
}
