//! Selects the decoder for an internal topic.

use crate::{Coordinator, Message, MetadataError};

/// One of the logs in which Kafka stores its own state.
///
/// # Examples
///
/// ```
/// use alluvium_metadata::{InternalLog, Message, schemas};
/// use alluvium_record_format::Offset;
///
/// let log = InternalLog::of_topic("__consumer_offsets").unwrap();
/// let key = Message::new(&schemas::GROUP_METADATA_KEY).with("group", "billing").encode()?;
/// assert!(log.decode(Some(&key), None)?.value.is_none());
///
/// let text = log.dump(Offset::new(0), Some(&key), None).unwrap();
/// assert_eq!(text.key.unwrap(), r#"{"type":"2","data":{"group":"billing"}}"#);
/// assert_eq!(text.value.unwrap(), "<DELETE>");
/// # Ok::<(), alluvium_metadata::MetadataError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InternalLog {
    /// `__consumer_offsets`.
    ConsumerOffsets,
    /// `__transaction_state`.
    TransactionState,
    /// `__cluster_metadata` and its snapshots.
    ClusterMetadata,
    /// `__remote_log_metadata`.
    RemoteLogMetadata,
    /// `__share_group_state`.
    ShareGroupState,
}

/// The key and value of a record in an [`InternalLog`], as messages or as text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded<T> {
    /// The key. The two metadata logs have none.
    pub key: Option<T>,
    /// The value.
    pub value: Option<T>,
}

impl InternalLog {
    /// Returns the log with this topic name, or `None` for a user topic.
    #[must_use]
    pub fn of_topic(topic: &str) -> Option<Self> {
        [
            Self::ConsumerOffsets,
            Self::TransactionState,
            Self::ClusterMetadata,
            Self::RemoteLogMetadata,
            Self::ShareGroupState,
        ]
        .into_iter()
        .find(|log| log.topic() == topic)
    }

    /// Returns the topic name.
    #[must_use]
    pub const fn topic(self) -> &'static str {
        match self {
            Self::ConsumerOffsets => "__consumer_offsets",
            Self::TransactionState => "__transaction_state",
            Self::ClusterMetadata => "__cluster_metadata",
            Self::RemoteLogMetadata => "__remote_log_metadata",
            Self::ShareGroupState => "__share_group_state",
        }
    }

    /// Decodes a data record. A tombstone has no value.
    ///
    /// # Errors
    ///
    /// Fails if the record is malformed, or its type or version is unknown.
    pub fn decode(
        self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Decoded<Message>, MetadataError> {
        let keyless = |decode: fn(&[u8]) -> Result<Message, MetadataError>| {
            Ok(Decoded { key: None, value: value.map(decode).transpose()? })
        };
        let coordinator = match self {
            Self::ClusterMetadata => return keyless(Message::decode_metadata),
            Self::RemoteLogMetadata => return keyless(Message::decode_remote_log),
            Self::ConsumerOffsets => Coordinator::Group,
            Self::TransactionState => Coordinator::Transaction,
            Self::ShareGroupState => Coordinator::Share,
        };
        let record = coordinator.decode(key.unwrap_or_default(), value)?;
        Ok(Decoded { key: Some(record.key), value: record.value })
    }
}
