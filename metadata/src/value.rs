//! Dynamically typed field values and their conversions to and from Rust types.

use std::borrow::Cow;

use alluvium_record_format::Uuid;

use crate::schema::Field;
use crate::{FieldError, MetadataError};

/// The value of a field.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// A null string, byte string, array or struct.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer of any width. The encoder checks that it fits the field.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A UUID.
    Uuid(Uuid),
    /// A string.
    String(String),
    /// A byte string.
    Bytes(Vec<u8>),
    /// An array.
    Array(Vec<Self>),
    /// A nested struct.
    Struct(Struct),
}

/// Named fields: the body of a [`Message`](crate::Message), or a struct nested in it.
///
/// Names ignore ASCII case, so both the schema's `TopicId` and the JSON's `topicId` work. A decoded
/// struct holds every field of its schema, with defaults for those that were absent.
///
/// # Examples
///
/// ```
/// use alluvium_metadata::Struct;
///
/// let endpoint = Struct::new().with("Host", "localhost").with("Port", 9092);
/// assert_eq!(endpoint.get::<u16>("port"), Ok(9092));
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Struct(pub(crate) Vec<(&'static str, Value)>);

impl Struct {
    /// Creates an empty struct. Unset fields are encoded with their defaults.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn defaults(fields: &[Field]) -> Self {
        Self(fields.iter().map(|field| (field.name, field.default_value())).collect())
    }

    /// Sets a field. The name and type are checked when the message is encoded.
    #[must_use]
    pub fn with(mut self, field: &'static str, value: impl Into<Value>) -> Self {
        match self.0.iter_mut().find(|(name, _)| name.eq_ignore_ascii_case(field)) {
            Some((_, slot)) => *slot = value.into(),
            None => self.0.push((field, value.into())),
        }
        self
    }

    /// Returns a field as a `T`. Use an `Option` for a nullable field and a `Vec` for an array.
    ///
    /// # Errors
    ///
    /// Returns [`MetadataError::InvalidField`] if the field is missing or does not fit in a `T`.
    pub fn get<'a, T: FromValue<'a>>(&'a self, field: &'static str) -> Result<T, MetadataError> {
        let invalid = |problem| MetadataError::InvalidField { field, problem };
        let value = self.value(field).ok_or(invalid(FieldError::Unknown))?;
        T::from_value(value).ok_or(invalid(FieldError::WrongType))
    }

    /// Returns a field without converting it.
    #[must_use]
    pub fn value(&self, field: &str) -> Option<&Value> {
        self.fields().find(|(name, _)| name.eq_ignore_ascii_case(field)).map(|(_, value)| value)
    }

    /// Returns the names and values of all fields, in schema order for a decoded struct.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.0.iter().map(|(name, value)| (*name, value))
    }

    pub(crate) fn value_or_default(&self, field: &Field) -> Cow<'_, Value> {
        self.value(field.name).map_or_else(|| Cow::Owned(field.default_value()), Cow::Borrowed)
    }
}

/// A type that [`Struct::get`] can return.
pub trait FromValue<'a>: Sized {
    /// Converts `value`, or returns `None` if it has another type or is out of range.
    fn from_value(value: &'a Value) -> Option<Self>;
}

macro_rules! conversions {
    ($($ty:ty: $variant:ident($inner:ident) => $converted:expr;)*) => {$(
        impl<'a> FromValue<'a> for $ty {
            fn from_value(value: &'a Value) -> Option<Self> {
                if let Value::$variant($inner) = value { $converted } else { None }
            }
        }

        impl<'a> From<$ty> for Value {
            fn from(value: $ty) -> Self {
                Self::$variant(value.to_owned().into())
            }
        }
    )*};
}

conversions! {
    bool: Bool(flag) => Some(*flag);
    i8: Int(number) => (*number).try_into().ok();
    i16: Int(number) => (*number).try_into().ok();
    u16: Int(number) => (*number).try_into().ok();
    i32: Int(number) => (*number).try_into().ok();
    i64: Int(number) => Some(*number);
    f64: Float(number) => Some(*number);
    Uuid: Uuid(id) => Some(*id);
    &'a str: String(text) => Some(text);
    String: String(text) => Some(text.clone());
    &'a [u8]: Bytes(bytes) => Some(bytes);
    &'a Struct: Struct(fields) => Some(fields);
}

impl<'a, T: FromValue<'a>> FromValue<'a> for Option<T> {
    fn from_value(value: &'a Value) -> Option<Self> {
        match value {
            Value::Null => Some(None),
            value => T::from_value(value).map(Some),
        }
    }
}

impl<'a, T: FromValue<'a>> FromValue<'a> for Vec<T> {
    fn from_value(value: &'a Value) -> Option<Self> {
        let Value::Array(items) = value else { return None };
        items.iter().map(T::from_value).collect()
    }
}

impl From<Struct> for Value {
    fn from(fields: Struct) -> Self {
        Self::Struct(fields)
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Self>> From<Vec<T>> for Value {
    fn from(items: Vec<T>) -> Self {
        Self::Array(items.into_iter().map(Into::into).collect())
    }
}
