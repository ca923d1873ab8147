//! Formats records as the decoders of `kafka-dump-log.sh` do.

mod remote_log;

use alluvium_record_format::Offset;

use crate::{Decoded, FieldError, InternalLog, Message, MetadataError, decode, schemas};

impl InternalLog {
    /// Returns the text that Kafka's dump tool prints after `key:` and `payload:`.
    ///
    /// An undecodable record yields Kafka's "skipping" text. Returns `None` for a coordinator
    /// record without a key, at which Kafka's tool stops.
    #[doc(alias = "DumpLogSegments")]
    #[must_use]
    pub fn dump(
        self,
        offset: Offset,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Option<Decoded<String>> {
        let bytes = value.unwrap_or_default();
        let (label, text) = match self {
            Self::ClusterMetadata => ("", Message::decode_metadata(bytes).map(|it| kraft(&it))),
            Self::RemoteLogMetadata => {
                ("offset ", Message::decode_remote_log(bytes).and_then(|it| remote_log::text(&it)))
            }
            _ => return Some(self.dump_coordinator(offset, key?, value)),
        };
        let text = text.unwrap_or_else(|error| {
            format!("Error at {label}{offset}, skipping. {}", frame_error(&error))
        });
        Some(Decoded { key: None, value: Some(text) })
    }

    fn dump_coordinator(self, offset: Offset, key: &[u8], value: Option<&[u8]>) -> Decoded<String> {
        let id = decode::key_type(key).unwrap_or_default();
        let object = |name, number, message: &Message| {
            format!(r#"{{"{name}":"{number}","data":{}}}"#, message.expanded_json())
        };
        let skipped = |text| Decoded { key: Some(text), value: None };
        let reason = match self.decode(Some(key), value) {
            Ok(record) => {
                let value = record.value.map(|it| object("version", it.version(), &it));
                return Decoded {
                    key: record.key.map(|it| object("type", id, &it)),
                    value: value.or_else(|| Some("<DELETE>".to_owned())),
                };
            }
            Err(MetadataError::UnknownType(_)) => {
                return skipped(format!("Unknown record type {id} at offset {offset}, skipping."));
            }
            Err(MetadataError::UnsupportedVersion { version, .. }) => {
                format!("Found an unknown record version {version} for {id} type")
            }
            Err(MetadataError::Malformed { name, field: "header", position: 0, .. }) => {
                let part = if name == "record" { "key" } else { "value" };
                format!("Could not read version from {part}'s buffer.")
            }
            Err(other) => other.to_string(),
        };
        skipped(format!("Error at offset {offset}, skipping. {reason}"))
    }
}

fn kraft(record: &Message) -> String {
    let mut name = String::new();
    for letter in record.schema().name().chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    format!(r#"{{"type":"{name}","version":{},"data":{}}}"#, record.version(), record.json())
}

/// Returns the message of Kafka's `MetadataParseException`.
fn frame_error(error: &MetadataError) -> String {
    match *error {
        MetadataError::UnsupportedFrame(0) => {
            "Could not deserialize metadata record with frame version 0. Note that upgrades from \
             the preview release of KRaft in 2.8 to newer versions are not supported."
                .to_owned()
        }
        MetadataError::UnsupportedFrame(0x8000..) => {
            "Value for frame version was too large.".into()
        }
        MetadataError::UnsupportedFrame(version) => format!(
            "Could not deserialize metadata record due to unknown frame version {version}(only \
             frame version 1 is supported)"
        ),
        MetadataError::UnknownType(id) => format!(
            "org.apache.kafka.common.errors.UnsupportedVersionException: Unknown metadata id {id}"
        ),
        MetadataError::Malformed { name, field, position, problem } => {
            let id =
                schemas::all().find(|it| it.name() == name).and_then(crate::Schema::record_type);
            match (id, field, problem) {
                (None, ..) if position == 0 => "Error while reading frame version".to_owned(),
                (None, ..) => "Error while reading type".to_owned(),
                (_, "header", _) => "Error while reading version".to_owned(),
                (Some(id), "end of record", FieldError::TrailingBytes(count)) => {
                    format!("Found {count} byte(s) of garbage after {id}")
                }
                (Some(id), ..) => format!("Failed to deserialize record with type {id}"),
            }
        }
        _ => error.to_string(),
    }
}
