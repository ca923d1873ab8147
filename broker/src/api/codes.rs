//! Kafka error codes for topic errors.

use kafka_protocol::ResponseError;

use crate::error::{ApiError, chain};
use crate::store::TopicError;

/// No error.
pub(super) const NONE: i16 = 0;

impl From<&TopicError> for ApiError {
    fn from(error: &TopicError) -> Self {
        let code = match error {
            TopicError::Exists { .. } => ResponseError::TopicAlreadyExists.code(),
            TopicError::Unknown => ResponseError::UnknownTopicOrPartition.code(),
            TopicError::Name { .. } | TopicError::Reserved { .. } | TopicError::Collides { .. } => {
                ResponseError::InvalidTopicException.code()
            }
            TopicError::PartitionCount { .. } | TopicError::FewerPartitions { .. } => {
                ResponseError::InvalidPartitions.code()
            }
            TopicError::ReadOnlyConfig | TopicError::KafkaDisk | TopicError::OffsetsTopic => {
                ResponseError::PolicyViolation.code()
            }
            TopicError::Config { .. }
            | TopicError::RemoteStorage(_)
            | TopicError::MinInSync { .. } => ResponseError::InvalidConfig.code(),
            TopicError::Manager { source } => source.code().code(),
            TopicError::Log { source } => source.code().code(),
            TopicError::File { .. } | TopicError::MissingPartitions | TopicError::Catalog(_) => {
                ResponseError::KafkaStorageError.code()
            }
        };
        Self { code, message: Some(chain(error)) }
    }
}
