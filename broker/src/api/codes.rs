//! Mapping from storage and topic errors to Kafka error codes.

use alluvium_log_manager::{AppendError, LogError};
use alluvium_replication::ReplicationError;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

use crate::store::TopicError;

/// No error.
pub(super) const NONE: i16 = 0;

/// The error code and message returned to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: i16,
    pub(crate) message: Option<String>,
}

impl ApiError {
    pub(crate) fn new(error: ResponseError, message: impl Into<String>) -> Self {
        Self { code: error.code(), message: Some(message.into()) }
    }

    /// Returns the message as a protocol string.
    pub(super) fn text(&self) -> Option<StrBytes> {
        self.message.clone().map(StrBytes::from_string)
    }
}

impl From<ResponseError> for ApiError {
    fn from(error: ResponseError) -> Self {
        Self { code: error.code(), message: None }
    }
}

impl From<&AppendError> for ApiError {
    fn from(error: &AppendError) -> Self {
        Self { code: error.code().code(), message: Some(chain(error)) }
    }
}

impl From<&LogError> for ApiError {
    fn from(error: &LogError) -> Self {
        Self { code: error.code().code(), message: Some(chain(error)) }
    }
}

impl From<ReplicationError> for ApiError {
    fn from(error: ReplicationError) -> Self {
        Self { code: error.code(), message: Some(chain(&error)) }
    }
}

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
            TopicError::ReadOnlyConfig | TopicError::OffsetsTopic => {
                ResponseError::PolicyViolation.code()
            }
            TopicError::Config { .. }
            | TopicError::RemoteStorage(_)
            | TopicError::MinInSync { .. } => ResponseError::InvalidConfig.code(),
            TopicError::Manager { source } => source.code().code(),
            TopicError::Log { source } => source.code().code(),
            TopicError::File { .. } | TopicError::Catalog(_) | TopicError::Id { .. } => {
                ResponseError::KafkaStorageError.code()
            }
        };
        Self { code, message: Some(chain(error)) }
    }
}

/// Formats an error and its chain of sources.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}
