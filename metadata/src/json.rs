//! Prints messages as Kafka's JSON converters do: `docs/format/internal-records.md#json`.

use std::fmt::{Formatter, Result, Write as _};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;

use crate::schema::{Field, Type};
use crate::{Message, Struct, TransactionState, Value, schemas};

pub(crate) fn write_struct(
    f: &mut Formatter<'_>,
    fields: &[Field],
    body: &Struct,
    version: i16,
    expand: bool,
) -> Result {
    f.write_char('{')?;
    let mut separator = "";
    for field in fields {
        let value = body.value_or_default(field);
        if field.is_written(&value, version) {
            let mut name = field.name.chars();
            let initial = name.next().unwrap_or_default().to_ascii_lowercase();
            write!(f, "{separator}\"{initial}{}\":", name.as_str())?;
            match expand.then(|| expanded(field.name, &value)).flatten() {
                Some(json) => f.write_str(&json)?,
                None => write_value(f, field.ty, &value, version, expand)?,
            }
            separator = ",";
        }
    }
    f.write_char('}')
}

/// Returns the JSON that the dump tool substitutes for a field, if any.
fn expanded(field: &str, value: &Value) -> Option<String> {
    let (schema, bytes) = match (field, value) {
        ("subscription", Value::Bytes(bytes)) => (&schemas::CONSUMER_PROTOCOL_SUBSCRIPTION, bytes),
        ("assignment", Value::Bytes(bytes)) => (&schemas::CONSUMER_PROTOCOL_ASSIGNMENT, bytes),
        ("TransactionStatus", Value::Int(id)) => {
            let state = TransactionState::from_id(*id);
            return Some(state.map_or_else(|| format!("\"{id}\""), |it| format!("\"{it}\"")));
        }
        _ => return None,
    };
    Some(Message::decode(schema, bytes).ok()?.json().to_string())
}

fn write_value(
    f: &mut Formatter<'_>,
    ty: Type,
    value: &Value,
    version: i16,
    expand: bool,
) -> Result {
    match (value, ty) {
        (Value::Bool(flag), _) => write!(f, "{flag}"),
        (Value::Int(number), _) => write!(f, "{number}"),
        (Value::Float(number), _) => write_double(f, *number),
        (Value::Uuid(id), _) => write!(f, "\"{id}\""),
        (Value::String(text), _) => write_string(f, text),
        (Value::Bytes(bytes), _) => write!(f, "\"{}\"", Base64Display::new(bytes, &STANDARD)),
        (Value::Struct(body), Type::Struct(fields)) => {
            write_struct(f, fields, body, version, expand)
        }
        (Value::Array(items), Type::Array(element)) => {
            f.write_char('[')?;
            for (index, item) in items.iter().enumerate() {
                f.write_str(if index == 0 { "" } else { "," })?;
                write_value(f, *element, item, version, expand)?;
            }
            f.write_char(']')
        }
        (Value::Null, _) => f.write_str("null"),
        // Only a message built with the wrong types gets here, and `encode` rejects it.
        (Value::Struct(_) | Value::Array(_), _) => write_string(f, &format!("{value:?}")),
    }
}

/// Follows Java's `Double.toString`. Jackson quotes the values that JSON has no number for.
fn write_double(f: &mut Formatter<'_>, number: f64) -> Result {
    if number.is_nan() {
        f.write_str("\"NaN\"")
    } else if number.is_infinite() {
        f.write_str(if number > 0.0 { "\"Infinity\"" } else { "\"-Infinity\"" })
    } else if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        write!(f, "{number:?}")
    } else {
        let text = format!("{number:E}");
        if text.contains('.') { f.write_str(&text) } else { write!(f, "{number:.1E}") }
    }
}

fn write_string(f: &mut Formatter<'_>, text: &str) -> Result {
    f.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' | '\\' | '\t' | '\n' | '\r' => write!(f, "{}", character.escape_default()),
            '\x08' => f.write_str("\\b"),
            '\x0c' => f.write_str("\\f"),
            ..' ' => write!(f, "\\u{:04X}", u32::from(character)),
            _ => f.write_char(character),
        }?;
    }
    f.write_char('"')
}
