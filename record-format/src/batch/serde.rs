//! Serializes a batch header as its stored numbers.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::BatchHeader;
use crate::Position;

macro_rules! fields {
    ($($name:ident: $number:ty),*) => {
        #[derive(Serialize, Deserialize)]
        #[serde(rename = "BatchHeader")]
        struct Fields {
            $($name: $number),*
        }

        impl Serialize for BatchHeader {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                Fields { $($name: self.$name.into()),* }.serialize(serializer)
            }
        }

        /// Rejects what [`BatchHeader::parse`] rejects.
        impl<'de> Deserialize<'de> for BatchHeader {
            fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
                let fields = Fields::deserialize(source)?;
                let header = Self { $($name: fields.$name.into()),* };
                Self::parse(header.as_bytes(), Position::new(0)).copied().map_err(D::Error::custom)
            }
        }
    };
}

fields! {
    base_offset: i64,
    batch_length: i32,
    leader_epoch: i32,
    magic: i8,
    crc: u32,
    attributes: i16,
    last_offset_delta: i32,
    base_timestamp: i64,
    max_timestamp: i64,
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    record_count: i32
}
