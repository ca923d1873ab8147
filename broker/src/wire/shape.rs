//! Validates a request against its schema before decoding.
//!
//! The `kafka-protocol` decoders allocate from an array's declared length. This pass first checks
//! every length against the frame and visits every element.

use kafka_protocol::messages::ApiKey;

use super::{Malformed, Reader, shapes};

/// The type of a field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// A fixed number of bytes.
    Fixed(usize),
    /// A nullable string.
    Text,
    /// A nullable byte string.
    Bytes,
    /// A nullable array.
    Array(&'static Self),
    /// A struct after a byte that is 1, or -1 for null.
    Nullable(&'static [Field]),
    /// Fields in order.
    Struct(&'static [Field]),
}

/// A field and its version range.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    pub(super) from: i16,
    pub(super) to: i16,
    pub(super) kind: Kind,
}

/// A request schema.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) flexible_from: i16,
    pub(super) fields: &'static [Field],
}

/// Validates the request body that starts at `reader`.
pub(crate) fn check(key: ApiKey, version: i16, reader: Reader<'_>) -> Result<(), Malformed> {
    let Some(shape) = shapes::of(key) else { return Err(reader.malformed()) };
    let mut reader = reader.flexible(version >= shape.flexible_from);
    walk_fields(&mut reader, shape.fields, version)
}

fn walk_fields(reader: &mut Reader<'_>, fields: &[Field], version: i16) -> Result<(), Malformed> {
    for field in fields.iter().filter(|field| (field.from..=field.to).contains(&version)) {
        walk(reader, &field.kind, version)?;
    }
    reader.tagged_fields()
}

fn walk(reader: &mut Reader<'_>, kind: &Kind, version: i16) -> Result<(), Malformed> {
    match kind {
        Kind::Fixed(len) => reader.skip(*len).map(drop),
        Kind::Text => reader.string().map(drop),
        Kind::Bytes => reader.bytes().map(drop),
        Kind::Struct(fields) => walk_fields(reader, fields, version),
        Kind::Nullable(fields) => match reader.i8()? {
            -1 => Ok(()),
            1 => walk_fields(reader, fields, version),
            _ => Err(reader.malformed()),
        },
        Kind::Array(element) => {
            for _ in 0..reader.count()?.unwrap_or(0) {
                walk(reader, element, version)?;
            }
            Ok(())
        }
    }
}
