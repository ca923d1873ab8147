//! A record key or value, with its schema and version.

use std::fmt;

use crate::{FromValue, MetadataError, Schema, Struct, Value, decode, encode, json, schemas};

/// The key or value of a record in one of Kafka's internal logs.
///
/// # Examples
///
/// ```
/// use alluvium_metadata::{Message, schemas};
///
/// let bytes = Message::new(&schemas::FEATURE_LEVEL_RECORD)
///     .with("Name", "metadata.version")
///     .with("FeatureLevel", 33)
///     .encode()?;
///
/// let record = Message::decode_metadata(&bytes)?;
/// assert_eq!(record.schema(), &schemas::FEATURE_LEVEL_RECORD);
/// assert_eq!(record.get::<i16>("FeatureLevel")?, 33);
/// # Ok::<(), alluvium_metadata::MetadataError>(())
/// ```
#[doc(alias = "ApiMessageAndVersion")]
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    pub(crate) schema: &'static Schema,
    pub(crate) version: i16,
    pub(crate) body: Struct,
}

impl Message {
    /// The maximum number of fields and array elements in one message. It bounds decoder memory.
    pub const MAX_VALUES: usize = 1 << 22;

    /// Creates a message of the latest version, with every field at its default.
    #[must_use]
    pub fn new(schema: &'static Schema) -> Self {
        Self { schema, version: schema.latest_version(), body: Struct::defaults(schema.fields) }
    }

    /// Decodes a message of a known type, including its type or version prefix.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are malformed, declare another type or have an unsupported version.
    pub fn decode(schema: &'static Schema, bytes: &[u8]) -> Result<Self, MetadataError> {
        decode::message(schema, bytes)
    }

    /// Decodes the value of a data record in `__cluster_metadata` or one of its snapshots.
    ///
    /// # Errors
    ///
    /// Fails if the value is malformed, or its type or version is unknown.
    #[doc(alias = "MetadataRecordSerde")]
    pub fn decode_metadata(value: &[u8]) -> Result<Self, MetadataError> {
        Self::decode(decode::metadata_schema(schemas::kraft::ALL, value)?, value)
    }

    /// Decodes the value of a record in `__remote_log_metadata`.
    ///
    /// # Errors
    ///
    /// Fails if the value is malformed, or its type or version is unknown.
    #[doc(alias = "RemoteLogMetadataSerde")]
    pub fn decode_remote_log(value: &[u8]) -> Result<Self, MetadataError> {
        Self::decode(decode::metadata_schema(schemas::remote_log::ALL, value)?, value)
    }

    /// Sets a field. [`encode`](Self::encode) checks the name and type.
    #[must_use]
    pub fn with(self, field: &'static str, value: impl Into<Value>) -> Self {
        Self { body: self.body.with(field, value), ..self }
    }

    /// Sets the version in which the message is encoded and printed.
    #[must_use]
    pub fn with_version(self, version: i16) -> Self {
        Self { version, ..self }
    }

    /// Returns the message's type.
    #[must_use]
    pub const fn schema(&self) -> &'static Schema {
        self.schema
    }

    /// Returns the message's version.
    #[must_use]
    pub const fn version(&self) -> i16 {
        self.version
    }

    /// Returns the top-level fields.
    #[must_use]
    pub const fn body(&self) -> &Struct {
        &self.body
    }

    /// Returns a top-level field as a `T`.
    ///
    /// # Errors
    ///
    /// See [`Struct::get`].
    pub fn get<'a, T: FromValue<'a>>(&'a self, field: &'static str) -> Result<T, MetadataError> {
        self.body.get(field)
    }

    /// Encodes the message as Kafka stores it, including its type or version prefix.
    ///
    /// # Errors
    ///
    /// Fails if the version is unsupported, or a field is unknown, has the wrong type or is out of
    /// range. Setting a field that the version lacks fails unless Kafka marks it as ignorable.
    pub fn encode(&self) -> Result<Vec<u8>, MetadataError> {
        encode::message(self)
    }

    /// Formats the fields as Kafka's JSON converters do. Secrets are not redacted.
    #[doc(alias = "JsonConverter")]
    #[must_use]
    pub fn json(&self) -> impl fmt::Display {
        Formatted(|f: &mut fmt::Formatter<'_>| {
            json::write_struct(f, self.schema.fields, &self.body, self.version, false)
        })
    }

    /// Formats the fields as Kafka's dump tool does. Unlike [`json`](Self::json), this names a
    /// transaction's state and decodes the subscriptions and assignments of classic consumers.
    #[must_use]
    pub fn expanded_json(&self) -> impl fmt::Display {
        let expand = self.schema.name() == "TransactionLogValue"
            || self.get("protocolType") == Ok("consumer");
        Formatted(move |f: &mut fmt::Formatter<'_>| {
            json::write_struct(f, self.schema.fields, &self.body, self.version, expand)
        })
    }
}

/// Displays what a closure writes. `fmt::from_fn` needs a newer compiler.
struct Formatted<F>(F);

impl<F: Fn(&mut fmt::Formatter<'_>) -> fmt::Result> fmt::Display for Formatted<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0(f)
    }
}
