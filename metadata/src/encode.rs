//! The table-driven encoder. Layout: `docs/format/internal-records.md#fields`.

use integer_encoding::VarInt;

use crate::error::narrow;
use crate::schema::{FRAME_VERSION, Field, Frame, MAX_STRING_BYTES, Type, Version};
use crate::{FieldError, Message, MetadataError, Struct, Value};

pub(crate) fn message(message: &Message) -> Result<Vec<u8>, MetadataError> {
    let version = message.schema.version(message.version)?;
    let mut writer = Writer { out: Vec::new(), version, value_count: 0, field: "header" };
    match writer.message(message) {
        Ok(()) => Ok(writer.out),
        Err(problem) => Err(MetadataError::InvalidField { field: writer.field, problem }),
    }
}

struct Writer {
    out: Vec<u8>,
    version: Version,
    /// Counted as the decoder counts, so that every encoded message can be decoded.
    value_count: usize,
    /// The field being written, for errors.
    field: &'static str,
}

impl Writer {
    fn message(&mut self, message: &Message) -> Result<(), FieldError> {
        match message.schema.frame {
            Frame::Metadata(id) => {
                self.varint(FRAME_VERSION);
                self.varint(narrow(id)?);
                self.varint(narrow(message.version)?);
            }
            Frame::Key(id) => self.put(&id.to_be_bytes()),
            Frame::Value(_) | Frame::Embedded => self.put(&message.version.to_be_bytes()),
        }
        self.fields(message.schema.fields, &message.body)
    }

    fn fields(&mut self, fields: &[Field], body: &Struct) -> Result<(), FieldError> {
        self.count(fields.len())?;
        self.check_names(fields, body)?;
        let mut tagged = Vec::new();
        for field in fields {
            let value = body.value_or_default(field);
            if field.is_written(&value, self.version.number) {
                let start = self.out.len();
                self.field(field, &value)?;
                if let Some(tag) = field.tag {
                    tagged.push((tag, self.out.split_off(start)));
                }
            }
        }
        if self.version.flexible {
            tagged.sort_unstable_by_key(|(tag, _)| *tag);
            self.varint(narrow(tagged.len())?);
            for (tag, bytes) in tagged {
                self.varint(tag);
                self.varint(narrow(bytes.len())?);
                self.put(&bytes);
            }
        }
        Ok(())
    }

    /// Rejects values that the encoding would silently lose.
    fn check_names(&mut self, fields: &[Field], body: &Struct) -> Result<(), FieldError> {
        let version = self.version.number;
        for (name, value) in body.fields() {
            self.field = name;
            let field = fields.iter().find(|field| field.name.eq_ignore_ascii_case(name));
            let field = field.ok_or(FieldError::Unknown)?;
            if !field.exists_in(version) && !field.ignorable && *value != field.default_value() {
                return Err(FieldError::NotInVersion(version));
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, value: &Value) -> Result<(), FieldError> {
        self.field = field.name;
        if !field.nullable {
            return self.value(field.ty, value);
        }
        match (field.ty, value) {
            (Type::Struct(_), Value::Null) => {
                self.out.push(if field.tag.is_some() { 0 } else { 0xff });
                Ok(())
            }
            (Type::Struct(_), _) => {
                self.out.push(1);
                self.value(field.ty, value)
            }
            (ty, Value::Null) => self.length(ty, -1),
            (ty, _) => self.value(ty, value),
        }
    }

    fn value(&mut self, ty: Type, value: &Value) -> Result<(), FieldError> {
        match (ty, value) {
            (Type::Bool, &Value::Bool(flag)) => self.out.push(flag.into()),
            (Type::Int8, &Value::Int(number)) => self.put(&i8::to_be_bytes(narrow(number)?)),
            (Type::Int16, &Value::Int(number)) => self.put(&i16::to_be_bytes(narrow(number)?)),
            (Type::Uint16, &Value::Int(number)) => self.put(&u16::to_be_bytes(narrow(number)?)),
            (Type::Int32, &Value::Int(number)) => self.put(&i32::to_be_bytes(narrow(number)?)),
            (Type::Int64, Value::Int(number)) => self.put(&number.to_be_bytes()),
            (Type::Float64, Value::Float(number)) => self.put(&number.to_be_bytes()),
            (Type::Uuid, Value::Uuid(id)) => self.put(&id.into_bytes()),
            (Type::String, Value::String(text)) if text.len() > MAX_STRING_BYTES => {
                return Err(FieldError::StringTooLong(text.len()));
            }
            (Type::String, Value::String(text)) => self.bytes(ty, text.as_bytes())?,
            (Type::Bytes, Value::Bytes(bytes)) => self.bytes(ty, bytes)?,
            (Type::Array(element), Value::Array(items)) => {
                self.count(items.len())?;
                self.length(ty, narrow(items.len())?)?;
                items.iter().try_for_each(|item| self.value(*element, item))?;
            }
            (Type::Struct(fields), Value::Struct(body)) => self.fields(fields, body)?,
            (_, Value::Null) => return Err(FieldError::Null),
            _ => return Err(FieldError::WrongType),
        }
        Ok(())
    }

    fn bytes(&mut self, ty: Type, bytes: &[u8]) -> Result<(), FieldError> {
        self.length(ty, narrow(bytes.len())?)?;
        self.put(bytes);
        Ok(())
    }

    /// Writes a length prefix. -1 means null.
    fn length(&mut self, ty: Type, len: i32) -> Result<(), FieldError> {
        match ty {
            _ if self.version.flexible => self.varint(len.cast_unsigned().wrapping_add(1)),
            Type::String => self.put(&i16::to_be_bytes(narrow(len)?)),
            _ => self.put(&len.to_be_bytes()),
        }
        Ok(())
    }

    fn varint(&mut self, number: u32) {
        let mut bytes = [0; 5];
        let len = number.encode_var(&mut bytes);
        self.out.extend(bytes.iter().take(len));
    }

    fn put(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    fn count(&mut self, values: usize) -> Result<(), FieldError> {
        self.value_count = self.value_count.saturating_add(values);
        if self.value_count > Message::MAX_VALUES { Err(FieldError::TooManyValues) } else { Ok(()) }
    }
}
