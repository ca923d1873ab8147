#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(
    clippy::arithmetic_side_effects,
    clippy::as_conversions,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used
)]

mod coordinator;
mod decode;
mod encode;
mod error;
mod image;
mod json;
mod kraft;
mod message;
mod schema;
pub mod schemas;
mod value;

// The lower crates, and their types that appear in this API.
#[doc(no_inline)]
pub use alluvium_record_format::{self as record_format, LeaderEpoch, Uuid};

pub use coordinator::{Coordinator, CoordinatorRecord};
pub use error::{FieldError, MetadataError};
pub use image::{
    BrokerEndpoint, BrokerImage, Configs, ImageBuilder, MetadataImage, PartitionImage, TopicImage,
};
pub use message::Message;
pub use schema::Schema;
pub use value::{FromValue, Struct, Value};
