//! The table-driven decoder. Layout: `docs/format/internal-records.md#fields`.
//!
//! Recursion follows the schema, so the input cannot deepen it.

use alluvium_record_format::Uuid;
use integer_encoding::VarInt;

use crate::error::narrow;
use crate::schema::{FRAME_VERSION, Field, Frame, MAX_STRING_BYTES, Type, Version};
use crate::{FieldError, Message, MetadataError, Schema, Struct, Value};

/// Returns the schema in `table` for the type that a metadata record declares.
pub(crate) fn metadata_schema(
    table: &[&'static Schema],
    bytes: &[u8],
) -> Result<&'static Schema, MetadataError> {
    let mut reader = Reader::new("record", bytes);
    reader.frame_version()?;
    let id = reader.varint().and_then(narrow).map_err(|problem| reader.error(problem))?;
    let schema = table.iter().find(|schema| schema.frame == Frame::Metadata(id));
    schema.copied().ok_or(MetadataError::UnknownType(id))
}

/// Returns the record type that a coordinator record's key declares.
pub(crate) fn key_type(key: &[u8]) -> Result<i16, MetadataError> {
    let mut reader = Reader::new("record", key);
    reader.int16().map_err(|problem| reader.error(problem))
}

pub(crate) fn message(schema: &'static Schema, bytes: &[u8]) -> Result<Message, MetadataError> {
    let mut reader = Reader::new(schema.name(), bytes);
    let is_metadata = matches!(schema.frame, Frame::Metadata(_));
    if is_metadata {
        reader.frame_version()?;
    }
    let version = reader.header(schema.frame).map_err(|problem| reader.error(problem))?;
    reader.version = schema.version(version)?;
    let body = reader.fields(schema.fields).map_err(|problem| reader.error(problem))?;
    // Kafka's coordinators ignore trailing bytes. Its metadata loader rejects them.
    if is_metadata {
        reader.field = "end of record";
        reader.expect_end().map_err(|problem| reader.error(problem))?;
    }
    Ok(Message { schema, version, body })
}

struct Reader<'a> {
    rest: &'a [u8],
    version: Version,
    /// The number of values that may still be allocated.
    budget: usize,
    // The current location, for errors.
    name: &'static str,
    field: &'static str,
    position: usize,
}

impl<'a> Reader<'a> {
    fn new(name: &'static str, rest: &'a [u8]) -> Self {
        let (version, budget) = (Version::default(), Message::MAX_VALUES);
        Self { rest, version, budget, name, field: "header", position: 0 }
    }

    fn frame_version(&mut self) -> Result<(), MetadataError> {
        match self.varint().map_err(|problem| self.error(problem))? {
            FRAME_VERSION => Ok(()),
            other => Err(MetadataError::UnsupportedFrame(other)),
        }
    }

    /// Checks the record type, if the frame stores one, and returns the version.
    fn header(&mut self, frame: Frame) -> Result<i16, FieldError> {
        let (matches, version) = match frame {
            Frame::Metadata(id) => (narrow(self.varint()?) == Ok(id), narrow(self.varint()?)?),
            Frame::Key(id) => (self.int16()? == id, 0),
            Frame::Value(_) | Frame::Embedded => (true, self.int16()?),
        };
        if matches { Ok(version) } else { Err(FieldError::WrongType) }
    }

    fn fields(&mut self, fields: &[Field]) -> Result<Struct, FieldError> {
        self.reserve(fields.len())?;
        let mut body = Struct::defaults(fields);
        for (field, (_, slot)) in fields.iter().zip(&mut body.0) {
            if field.tag.is_none() && field.exists_in(self.version.number) {
                *slot = self.field(field)?;
            }
        }
        if self.version.flexible {
            self.field = "tagged fields";
            for _ in 0..self.varint()? {
                self.tagged_field(fields, &mut body)?;
            }
        }
        Ok(body)
    }

    fn tagged_field(&mut self, fields: &[Field], body: &mut Struct) -> Result<(), FieldError> {
        let (tag, len) = (self.varint()?, narrow(self.varint()?)?);
        let known = fields.iter().zip(&mut body.0).find(|(field, _)| field.tag == Some(tag));
        let Some((field, (_, slot))) = known else { return self.take(len).map(drop) };
        self.field = field.name;
        if !field.exists_in(self.version.number) {
            return Err(FieldError::NotInVersion(self.version.number));
        }
        let (content, after) = self.rest.split_at_checked(len).ok_or(FieldError::Truncated)?;
        self.rest = content;
        *slot = self.field(field)?;
        self.expect_end()?;
        self.rest = after;
        Ok(())
    }

    fn field(&mut self, field: &Field) -> Result<Value, FieldError> {
        self.field = field.name;
        if field.nullable && matches!(field.ty, Type::Struct(_)) {
            let is_null = match field.tag {
                Some(_) => self.varint()? == 0,
                None => i8::from_be_bytes(self.chunk()?) < 0,
            };
            if is_null {
                return Ok(Value::Null);
            }
        }
        self.value(field.ty, field.nullable)
    }

    fn value(&mut self, ty: Type, nullable: bool) -> Result<Value, FieldError> {
        Ok(match ty {
            Type::Bool => (self.chunk()? != [0]).into(),
            Type::Int8 => i8::from_be_bytes(self.chunk()?).into(),
            Type::Int16 => self.int16()?.into(),
            Type::Uint16 => u16::from_be_bytes(self.chunk()?).into(),
            Type::Int32 => i32::from_be_bytes(self.chunk()?).into(),
            Type::Int64 => i64::from_be_bytes(self.chunk()?).into(),
            Type::Float64 => f64::from_be_bytes(self.chunk()?).into(),
            Type::Uuid => Uuid::from_bytes(self.chunk()?).into(),
            Type::Struct(fields) => self.fields(fields)?.into(),
            Type::String | Type::Bytes | Type::Array(_) => match (self.length(ty)?, ty) {
                (None, _) if nullable => Value::Null,
                (None, _) => return Err(FieldError::Null),
                (Some(len), Type::Array(element)) => self.array(*element, len)?,
                (Some(len), Type::String) => self.string(len)?.into(),
                (Some(len), _) => self.take(len)?.into(),
            },
        })
    }

    fn array(&mut self, element: Type, count: usize) -> Result<Value, FieldError> {
        // Every element occupies at least one byte.
        if count > self.rest.len() {
            return Err(FieldError::Truncated);
        }
        self.reserve(count)?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(self.value(element, false)?);
        }
        Ok(Value::Array(items))
    }

    fn string(&mut self, len: usize) -> Result<&'a str, FieldError> {
        if len > MAX_STRING_BYTES {
            return Err(FieldError::StringTooLong(len));
        }
        str::from_utf8(self.take(len)?).or(Err(FieldError::InvalidUtf8))
    }

    /// Reads a length prefix. `None` means null.
    fn length(&mut self, ty: Type) -> Result<Option<usize>, FieldError> {
        match ty {
            _ if self.version.flexible => self.varint()?.checked_sub(1).map(narrow).transpose(),
            Type::String => Ok(self.int16()?.try_into().ok()),
            _ => Ok(i32::from_be_bytes(self.chunk()?).try_into().ok()),
        }
    }

    fn varint(&mut self) -> Result<u32, FieldError> {
        let bytes = self.rest.get(..5).unwrap_or(self.rest);
        let decoded = u64::decode_var(bytes);
        let len = self.take(decoded.map_or(bytes.len(), |it| it.1))?.len();
        let problem = if len < 5 { FieldError::Truncated } else { FieldError::OutOfRange };
        narrow(decoded.ok_or(problem)?.0)
    }

    fn int16(&mut self) -> Result<i16, FieldError> {
        self.chunk().map(i16::from_be_bytes)
    }

    fn chunk<const N: usize>(&mut self) -> Result<[u8; N], FieldError> {
        self.take(N)?.first_chunk().copied().ok_or(FieldError::Truncated)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], FieldError> {
        let taken = self.rest.split_off(..len).ok_or(FieldError::Truncated)?;
        self.position = self.position.saturating_add(len);
        Ok(taken)
    }

    fn reserve(&mut self, count: usize) -> Result<(), FieldError> {
        self.budget = self.budget.checked_sub(count).ok_or(FieldError::TooManyValues)?;
        Ok(())
    }

    fn expect_end(&self) -> Result<(), FieldError> {
        if self.rest.is_empty() { Ok(()) } else { Err(FieldError::TrailingBytes(self.rest.len())) }
    }

    fn error(&self, problem: FieldError) -> MetadataError {
        let Self { name, field, position, .. } = *self;
        MetadataError::Malformed { name, field, position, problem }
    }
}
