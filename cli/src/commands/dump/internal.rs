//! Decodes the records of internal topics for the table and JSONL formats.

use std::path::Path;

use alluvium_log_manager::node::PartitionPath;
use alluvium_log_manager::read::RecordRef;
use alluvium_metadata::{InternalLog, Message, MetadataError};

/// Returns the internal log that a partition directory belongs to.
pub(super) fn of_dir(dir: &Path) -> Option<InternalLog> {
    InternalLog::of_topic(&PartitionPath::resolve(dir).ok()?.name()?.topic)
}

/// Returns the internal log that a segment or KRaft snapshot belongs to.
pub(super) fn of_file(path: &Path) -> Option<InternalLog> {
    if path.extension().is_some_and(|extension| extension == "checkpoint") {
        return Some(InternalLog::ClusterMetadata);
    }
    of_dir(std::path::absolute(path).ok()?.parent()?)
}

/// Returns `Type {key} = {value}`, with at most `width` characters of each JSON object.
pub(super) fn text(
    log: InternalLog,
    record: &RecordRef<'_>,
    width: Option<usize>,
) -> Result<String, MetadataError> {
    let json = |message: &Message| {
        let mut text = message.expanded_json().to_string();
        if let Some((end, _)) = width.and_then(|width| text.char_indices().nth(width)) {
            text.replace_range(end.., "...");
        }
        text
    };
    let decoded = log.decode(record.key, record.value)?;
    let value = decoded.value.as_ref().map_or_else(|| "null".to_owned(), json);
    Ok(match (&decoded.key, &decoded.value) {
        (Some(key), _) => format!("{} {} = {value}", type_name(key), json(key)),
        (None, Some(message)) => format!("{} {value}", type_name(message)),
        (None, None) => value,
    })
}

/// Returns the `decoded` object of a JSONL record.
pub(super) fn json(log: InternalLog, record: &RecordRef<'_>) -> String {
    let decoded = match log.decode(record.key, record.value) {
        Ok(decoded) => decoded,
        Err(error) => return serde_json::json!({ "error": error.to_string() }).to_string(),
    };
    let (key, value) = (decoded.key.as_ref(), decoded.value.as_ref());
    let name = serde_json::json!(key.or(value).map(type_name));
    let version = serde_json::json!(value.map(Message::version));
    let [key, value] = [key, value]
        .map(|it| it.map_or_else(|| "null".to_owned(), |it| it.expanded_json().to_string()));
    format!(r#"{{"type":{name},"version":{version},"key":{key},"value":{value}}}"#)
}

fn type_name(message: &Message) -> &'static str {
    message.schema().name().trim_end_matches("Key")
}
