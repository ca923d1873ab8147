//! Records of the group, transaction and share coordinators, whose key declares the record type.

use crate::schema::Frame;
use crate::schemas::{group, share, streams_group, transaction};
use crate::{Message, MetadataError, Schema, decode};

/// A coordinator that stores its state in a compacted internal topic.
///
/// # Examples
///
/// ```
/// use alluvium_metadata::{Coordinator, Message, schemas};
///
/// let key = Message::new(&schemas::OFFSET_COMMIT_KEY).with("group", "billing").encode()?;
/// let value = Message::new(&schemas::OFFSET_COMMIT_VALUE).with("offset", 42).encode()?;
///
/// let record = Coordinator::Group.decode(&key, Some(&value))?;
/// assert_eq!(record.key.get::<&str>("group")?, "billing");
/// assert_eq!(record.value.unwrap().get::<i64>("offset")?, 42);
/// # Ok::<(), alluvium_metadata::MetadataError>(())
/// ```
#[doc(alias = "CoordinatorRecordSerde")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Coordinator {
    /// Committed offsets and group membership, in `__consumer_offsets`.
    Group,
    /// Transaction state, in `__transaction_state`.
    Transaction,
    /// Share group delivery state, in `__share_group_state`.
    Share,
}

/// A decoded record of a [`Coordinator`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CoordinatorRecord {
    /// The key.
    pub key: Message,
    /// The value, or `None` for a tombstone.
    pub value: Option<Message>,
}

impl Coordinator {
    /// Decodes a data record of this coordinator's topic.
    ///
    /// # Errors
    ///
    /// Fails if the key or value is malformed, or the type or version is unknown.
    pub fn decode(
        self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<CoordinatorRecord, MetadataError> {
        let id = decode::key_type(key)?;
        let decode = |frame, bytes| {
            Message::decode(self.schema(frame).ok_or(MetadataError::UnknownType(id))?, bytes)
        };
        Ok(CoordinatorRecord {
            key: decode(Frame::Key(id), key)?,
            value: value.map(|value| decode(Frame::Value(id), value)).transpose()?,
        })
    }

    fn schema(self, frame: Frame) -> Option<&'static Schema> {
        let find = |table: &[&'static Schema]| table.iter().copied().find(|it| it.frame == frame);
        match self {
            Self::Group => find(group::ALL).or_else(|| find(streams_group::ALL)),
            Self::Transaction => find(transaction::ALL),
            Self::Share => find(share::ALL),
        }
    }
}
