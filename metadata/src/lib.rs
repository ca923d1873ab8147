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

mod authorizer;
mod coordinator;
mod decode;
mod dump;
mod encode;
mod error;
mod groups;
mod image;
mod internal_log;
mod json;
mod kraft;
mod message;
mod schema;
pub mod schemas;
mod transactions;
mod value;

// The lower crates, and their types that appear in this API.
#[doc(no_inline)]
pub use alluvium_record_format::{self as record_format, LeaderEpoch, Uuid};
pub use authorizer::{Authorizer, Operation, Requester, ResourceType};
pub use coordinator::{Coordinator, CoordinatorRecord};
pub use error::{FieldError, MetadataError};
pub use groups::{CommittedOffset, Group, GroupType, GroupsImage, ShareOffset, group_partition};
pub use image::{
    Acl, Acls, BrokerEndpoint, BrokerImage, Configs, ImageBuilder, MetadataImage, PartitionImage,
    QuotaEntity, ScramCredential, TopicImage,
};
pub use internal_log::{Decoded, InternalLog};
pub use message::Message;
pub use schema::Schema;
pub use transactions::{TransactionMetadata, TransactionState, TransactionsImage};
pub use value::{FromValue, Struct, Value};
