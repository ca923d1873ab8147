//! The errors that clients receive, and error formatting for the log.

pub(crate) use alluvium_log_manager::node::with_causes as chain;
use alluvium_log_manager::{AppendError, LogError};
use alluvium_replication::ReplicationError;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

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
    pub(crate) fn text(&self) -> Option<StrBytes> {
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

/// Formats an error code with its name in Kafka's protocol, as in `NOT_CONTROLLER (41)`.
pub(crate) fn code_name(code: i16) -> String {
    let known =
        ResponseError::try_from_code(code).filter(|it| !matches!(it, ResponseError::Unknown(_)));
    let Some(error) = known else { return format!("error code {code}") };
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        name.extend((letter.is_ascii_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_uppercase());
    }
    format!("{name} ({code})")
}

#[cfg(test)]
mod tests {
    #[test]
    fn codes_have_kafkas_names() {
        let names = [95, -1, 9999].map(super::code_name);
        assert_eq!(
            names,
            ["INVALID_UPDATE_VERSION (95)", "UNKNOWN_SERVER_ERROR (-1)", "error code 9999"]
        );
    }
}
