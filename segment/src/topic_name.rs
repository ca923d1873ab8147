//! Validation of topic names and partition numbers by Kafka's rules.

use crate::names::PartitionDirName;

/// The reason a topic name or partition number is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "InvalidTopicException")]
pub enum NameError {
    /// The topic name is empty.
    #[error("topic name is empty")]
    Empty,
    /// The topic name is `.` or `..`.
    #[error("topic name cannot be \".\" or \"..\"")]
    Reserved,
    /// The topic name is longer than 249 characters.
    #[error("topic name has {len} characters; the limit is {MAX_TOPIC_LEN}")]
    #[non_exhaustive]
    TooLong {
        /// The length in characters.
        len: usize,
    },
    /// The topic name contains a character outside `[a-zA-Z0-9._-]`.
    #[error("topic name {topic:?} contains {found:?}; use ASCII letters, digits, '.', '_' or '-'")]
    #[non_exhaustive]
    IllegalCharacter {
        /// The topic name.
        topic: Box<str>,
        /// The first illegal character.
        found: char,
    },
    /// The partition number is negative.
    #[error("partition number {partition} is negative")]
    #[non_exhaustive]
    NegativePartition {
        /// The partition number.
        partition: i32,
    },
    /// The directory name would exceed [`PartitionDirName::MAX_LEN`].
    #[error("partition directory name has {len} bytes; the limit is 255, so shorten the topic")]
    #[non_exhaustive]
    DirectoryTooLong {
        /// The length in bytes.
        len: usize,
    },
}

/// Checks that a topic name has 1 to 249 characters from `[a-zA-Z0-9._-]` and is not `.` or `..`.
///
/// A valid name is safe to use in a directory name and in a checkpoint file.
///
/// Source: `Topic.validate` in Kafka.
///
/// # Errors
///
/// Returns the first rule that the name breaks.
///
/// # Examples
///
/// ```
/// use alluvium_segment::validate_topic;
///
/// assert!(validate_topic("orders.v2").is_ok());
/// assert!(validate_topic("my events").is_err());
/// ```
pub fn validate_topic(topic: &str) -> Result<(), NameError> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let len = topic.chars().count();
    match topic {
        "" => Err(NameError::Empty),
        "." | ".." => Err(NameError::Reserved),
        _ if len > MAX_TOPIC_LEN => Err(NameError::TooLong { len }),
        _ => match topic.chars().find(|c| !is_legal(*c)) {
            Some(found) => Err(NameError::IllegalCharacter { topic: topic.into(), found }),
            None => Ok(()),
        },
    }
}

impl PartitionDirName {
    /// Checks the topic name, the partition number and the length of the directory name.
    ///
    /// Call this before creating a directory. [`PartitionDirName::parse`] is more lenient so that
    /// existing directories can still be listed.
    ///
    /// # Errors
    ///
    /// Returns the first rule that the name breaks.
    ///
    /// # Examples
    ///
    /// ```
    /// use alluvium_segment::PartitionDirName;
    ///
    /// let error = PartitionDirName::new("orders", -1).validate().unwrap_err();
    /// assert_eq!(error.to_string(), "partition number -1 is negative");
    /// ```
    pub fn validate(&self) -> Result<(), NameError> {
        validate_topic(&self.topic)?;
        if self.partition < 0 {
            return Err(NameError::NegativePartition { partition: self.partition });
        }
        let len = self.to_string().len();
        if len > Self::MAX_LEN { Err(NameError::DirectoryTooLong { len }) } else { Ok(()) }
    }
}

const MAX_TOPIC_LEN: usize = 249;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_round_trip_through_a_directory_name() {
        for topic in ["a", "...", "-", "__consumer_offsets", "A.b-delete", &"x".repeat(249)] {
            let name = PartitionDirName::new(topic, 99_999);
            assert_eq!(name.validate(), Ok(()));
            assert_eq!(PartitionDirName::parse(&name.to_string()), Some(name));
        }
    }

    #[test]
    fn an_invalid_topic_reports_the_broken_rule() {
        assert_eq!(validate_topic(""), Err(NameError::Empty));
        assert_eq!(validate_topic("."), Err(NameError::Reserved));
        assert_eq!(validate_topic(".."), Err(NameError::Reserved));
        assert_eq!(validate_topic(&"x".repeat(250)), Err(NameError::TooLong { len: 250 }));
        for (topic, found) in [("a b", ' '), ("../x", '/'), ("a\n", '\n'), ("\0", '\0'), ("é", 'é')]
        {
            let expected = NameError::IllegalCharacter { topic: topic.into(), found };
            assert_eq!(validate_topic(topic), Err(expected));
        }
    }

    #[test]
    fn the_directory_name_must_fit_the_file_system() {
        let name = |partition| PartitionDirName::new(&"x".repeat(249), partition);
        assert_eq!(name(100_000).validate(), Err(NameError::DirectoryTooLong { len: 256 }));
        assert_eq!(name(0).to_future(1).validate(), Err(NameError::DirectoryTooLong { len: 291 }));
        assert_eq!(name(0).to_delete(1).validate(), Ok(()));
    }
}
