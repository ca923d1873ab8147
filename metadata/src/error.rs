//! Errors from decoding, encoding and replaying records.

/// An error from decoding, encoding or replaying a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetadataError {
    /// The record type does not exist in this log in Kafka 4.4.
    #[error("unknown record type {0}")]
    UnknownType(i16),
    /// A metadata record does not start with frame version 1.
    #[error("unsupported metadata frame version {0} (expected 1)")]
    UnsupportedFrame(u32),
    /// The record's version does not exist in Kafka 4.4.
    #[error("unsupported {name} version {version} (supported: 0..={latest})")]
    #[non_exhaustive]
    UnsupportedVersion {
        /// The name of the record type.
        name: &'static str,
        /// The version found.
        version: i16,
        /// The highest supported version.
        latest: i16,
    },
    /// The bytes do not match the schema.
    #[error("malformed {name} at byte {position} ({field}): {problem}")]
    #[non_exhaustive]
    Malformed {
        /// The name of the record type, or `record` if the type is unreadable.
        name: &'static str,
        /// The field being read.
        field: &'static str,
        /// The position in the key or value at which decoding stopped.
        position: usize,
        /// What is wrong with the field.
        problem: FieldError,
    },
    /// The caller read or set a field in a way that the schema does not allow.
    #[error("invalid field `{field}`: {problem}")]
    #[non_exhaustive]
    InvalidField {
        /// The name of the field.
        field: &'static str,
        /// What is wrong with the field.
        problem: FieldError,
    },
    /// A metadata transaction begins while another is open.
    #[error("a metadata transaction begins inside another transaction")]
    NestedTransaction,
    /// A metadata transaction ends or aborts while none is open.
    #[error("a metadata transaction ends without having begun")]
    NoTransaction,
}

/// The reason that a field could not be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FieldError {
    /// The input ends inside the field.
    #[error("unexpected end of input")]
    Truncated,
    /// Bytes remain after a metadata record or a tagged field.
    #[error("{0} trailing bytes")]
    TrailingBytes(usize),
    /// A number or length does not fit its type.
    #[error("number out of range")]
    OutOfRange,
    /// A string is not UTF-8.
    #[error("invalid UTF-8")]
    InvalidUtf8,
    /// A string exceeds Kafka's limit.
    #[error("string of {0} bytes exceeds the limit of {max}", max = crate::schema::MAX_STRING_BYTES)]
    StringTooLong(usize),
    /// The message exceeds [`Message::MAX_VALUES`](crate::Message::MAX_VALUES).
    #[error("more than {} values in one message", crate::Message::MAX_VALUES)]
    TooManyValues,
    /// A field that is not nullable is null.
    #[error("null is not allowed")]
    Null,
    /// The value has a different type from the one required.
    #[error("wrong type")]
    WrongType,
    /// No field has this name.
    #[error("no such field")]
    Unknown,
    /// The field is set but does not exist in the message's version.
    #[error("not supported in version {0}")]
    NotInVersion(i16),
}

/// Converts between integer types.
pub(crate) fn narrow<T, U: TryFrom<T>>(number: T) -> Result<U, FieldError> {
    U::try_from(number).or(Err(FieldError::OutOfRange))
}
