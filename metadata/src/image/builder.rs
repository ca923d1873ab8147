//! Feeds records into the image, holding back those of an open metadata transaction.

use crate::{Message, MetadataError, MetadataImage};

/// Record types that are an error in an unsupported version. Callers decide from them which data
/// to delete and whether to serve it, so skipping one is unsafe.
const ESSENTIAL: [&str; 7] = [
    "TopicRecord",
    "RemoveTopicRecord",
    "ConfigRecord",
    "AccessControlEntryRecord",
    "BeginTransactionRecord",
    "EndTransactionRecord",
    "AbortTransactionRecord",
];

/// Builds a [`MetadataImage`] from the record values of the KRaft metadata log.
///
/// Apply the latest snapshot, then the log from the snapshot's end offset. Skip control batches.
///
/// # Examples
///
/// A metadata transaction takes effect only when it ends:
///
/// ```
/// use alluvium_metadata::{ImageBuilder, Message, schemas};
/// use alluvium_record_format::Uuid;
///
/// let mut builder = ImageBuilder::new();
/// builder.apply(&Message::new(&schemas::BEGIN_TRANSACTION_RECORD).encode()?)?;
/// builder.apply(&Message::topic("orders", Uuid::from_bytes([7; 16])).encode()?)?;
/// assert!(builder.image().topic("orders").is_none());
///
/// builder.apply(&Message::new(&schemas::END_TRANSACTION_RECORD).encode()?)?;
/// assert!(builder.finish().topic("orders").is_some());
/// # Ok::<(), alluvium_metadata::MetadataError>(())
/// ```
#[doc(alias = "MetadataDelta", alias = "MetadataBatchLoader")]
#[derive(Clone, Debug, Default)]
pub struct ImageBuilder {
    image: MetadataImage,
    /// The records of the open transaction. They stay encoded, which is several times smaller.
    transaction: Option<Vec<Box<[u8]>>>,
}

impl ImageBuilder {
    /// Creates a builder with an empty image.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies the value of the next record.
    ///
    /// Unknown record types are counted in [`MetadataImage::skipped_records`], as are unsupported
    /// versions other than those listed below.
    ///
    /// # Errors
    ///
    /// Fails if the record is malformed, if transaction markers are unbalanced, or if a topic,
    /// config, ACL or transaction record has an unsupported version. The builder is then unchanged.
    pub fn apply(&mut self, record_value: &[u8]) -> Result<(), MetadataError> {
        let record = match Message::decode_metadata(record_value) {
            Err(error) if is_skippable(&error) => {
                self.image.skip();
                return Ok(());
            }
            result => result?,
        };
        match (record.schema().name(), &mut self.transaction) {
            ("BeginTransactionRecord", Some(_)) => return Err(MetadataError::NestedTransaction),
            ("BeginTransactionRecord", None) => self.transaction = Some(Vec::new()),
            ("EndTransactionRecord" | "AbortTransactionRecord", None) => {
                return Err(MetadataError::NoTransaction);
            }
            ("AbortTransactionRecord", Some(_)) => self.transaction = None,
            ("EndTransactionRecord", Some(_)) => {
                for value in self.transaction.take().unwrap_or_default() {
                    self.image.replay(&Message::decode_metadata(&value)?)?;
                }
            }
            (_, Some(pending)) => pending.push(record_value.into()),
            (_, None) => self.image.replay(&record)?,
        }
        Ok(())
    }

    /// Returns whether a metadata transaction is open.
    #[must_use]
    pub const fn in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Returns the current image, without the records of an open transaction.
    #[must_use]
    pub const fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Returns the image, discarding an open transaction.
    #[must_use]
    pub fn finish(self) -> MetadataImage {
        self.image
    }
}

fn is_skippable(error: &MetadataError) -> bool {
    match error {
        MetadataError::UnknownType(_) => true,
        MetadataError::UnsupportedVersion { name, .. } => !ESSENTIAL.contains(name),
        _ => false,
    }
}
