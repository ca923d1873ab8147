//! Segment file names and partition directory names. See `docs/format/segment.md#names`.

use std::fmt;

use alluvium_record_format::Offset;

/// The type of a segment file, given by its extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum FileKind {
    /// `.log`: record batches.
    Log,
    /// `.index`: offset to position.
    OffsetIndex,
    /// `.timeindex`: timestamp to offset.
    TimeIndex,
    /// `.txnindex`: aborted transactions.
    TransactionIndex,
    /// `.snapshot`: producer state. Its number need not be the base offset of a segment.
    Snapshot,
}

impl FileKind {
    /// The files that make up one segment, in the order in which they are renamed.
    pub const SEGMENT: [Self; 4] =
        [Self::Log, Self::OffsetIndex, Self::TimeIndex, Self::TransactionIndex];

    /// Returns the extension, including the dot.
    #[must_use]
    pub const fn extension(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::OffsetIndex => ".index",
            Self::TimeIndex => ".timeindex",
            Self::TransactionIndex => ".txnindex",
            Self::Snapshot => ".snapshot",
        }
    }

    fn from_extension(text: &str) -> Option<Self> {
        [Self::Log, Self::OffsetIndex, Self::TimeIndex, Self::TransactionIndex, Self::Snapshot]
            .into_iter()
            .find(|kind| kind.extension() == text)
    }
}

/// The suffix after the extension that marks a file as being replaced or deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Suffix {
    /// No suffix: the file is part of the log.
    #[default]
    None,
    /// `.deleted`: pending deletion.
    Deleted,
    /// `.cleaned`: unfinished output of compaction or a segment split.
    Cleaned,
    /// `.swap`: finished output that replaces the segments it covers.
    Swap,
}

impl Suffix {
    /// Returns the suffix as text, which is empty for [`Suffix::None`].
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Deleted => ".deleted",
            Self::Cleaned => ".cleaned",
            Self::Swap => ".swap",
        }
    }

    /// Splits a file name into its stem and suffix.
    fn split(name: &str) -> (&str, Self) {
        for suffix in [Self::Deleted, Self::Cleaned, Self::Swap] {
            if let Some(stem) = name.strip_suffix(suffix.text()) {
                return (stem, suffix);
            }
        }
        (name, Self::None)
    }

    pub(crate) const fn to_u8(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Deleted => 1,
            Self::Cleaned => 2,
            Self::Swap => 3,
        }
    }

    pub(crate) const fn from_u8(raw: u8) -> Self {
        match raw {
            1 => Self::Deleted,
            2 => Self::Cleaned,
            3 => Self::Swap,
            _ => Self::None,
        }
    }
}

/// The name of a segment file or producer snapshot.
///
/// # Examples
///
/// ```
/// use alluvium_segment::{FileKind, SegmentFileName, Suffix};
///
/// let name = SegmentFileName::parse("00000000000000000042.index.swap").unwrap();
/// assert_eq!(name.offset.get(), 42);
/// assert_eq!(name.kind, FileKind::OffsetIndex);
/// assert_eq!(name.suffix, Suffix::Swap);
/// assert!(SegmentFileName::parse("42.index").is_none());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a name has these three parts and no more")]
#[doc(alias = "LogFileUtils")]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct SegmentFileName {
    /// The segment's base offset, or the snapshot's offset.
    pub offset: Offset,
    /// The extension.
    pub kind: FileKind,
    /// The suffix after the extension.
    pub suffix: Suffix,
}

impl SegmentFileName {
    /// Creates a name without a suffix.
    #[must_use]
    pub const fn new(offset: Offset, kind: FileKind) -> Self {
        Self { offset, kind, suffix: Suffix::None }
    }

    /// Returns the same name with another suffix.
    #[must_use]
    pub const fn with_suffix(self, suffix: Suffix) -> Self {
        Self { suffix, ..self }
    }

    /// Parses 20 digits that fit an `i64`, a known extension and at most one suffix.
    ///
    /// Returns `None` for any other name, so that such files are left alone. Kafka accepts any
    /// number of digits and then opens a different, zero-padded file.
    ///
    /// Source: `LocalLog.offsetFromFileName` in Kafka; `docs/format/segment.md#names`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (stem, suffix) = Suffix::split(name);
        let (digits, extension) = stem.split_at_checked(DIGITS)?;
        let kind = FileKind::from_extension(extension)?;
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let offset = Offset::new(digits.parse().ok()?);
        Some(Self { offset, kind, suffix })
    }
}

impl fmt::Display for SegmentFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offset, kind, suffix } = self;
        write!(f, "{:020}{}{}", offset.get(), kind.extension(), suffix.text())
    }
}

/// The state of a partition directory, encoded in its name after the partition number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PartitionDirState {
    /// `topic-partition`: the current replica.
    Current,
    /// `topic-partition.ID-delete`: pending deletion.
    Delete(Box<str>),
    /// `topic-partition.ID-future`: a future replica, being moved between log directories.
    Future(Box<str>),
    /// `topic-partition.ID-stray`: a partition that does not belong to this broker.
    Stray(Box<str>),
}

impl PartitionDirState {
    /// Returns the unique id and the suffix that follows it.
    fn parts(&self) -> Option<(&str, &'static str)> {
        match self {
            Self::Current => None,
            Self::Delete(id) => Some((id, DELETE)),
            Self::Future(id) => Some((id, FUTURE)),
            Self::Stray(id) => Some((id, STRAY)),
        }
    }
}

/// The name of a partition directory.
///
/// # Examples
///
/// ```
/// use alluvium_segment::{PartitionDirName, PartitionDirState};
///
/// let name = PartitionDirName::parse("a.b-c-7").unwrap();
/// assert_eq!((name.topic.as_ref(), name.partition), ("a.b-c", 7));
/// assert_eq!(name.state, PartitionDirState::Current);
/// assert!(PartitionDirName::parse("lost+found").is_none());
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "a name has these three parts and no more")]
pub struct PartitionDirName {
    /// The topic name. It may be truncated in a `-delete` or `-stray` directory.
    pub topic: Box<str>,
    /// The partition number.
    pub partition: i32,
    /// The state of the directory.
    pub state: PartitionDirState,
}

impl PartitionDirName {
    /// The maximum length of a directory name in bytes.
    pub const MAX_LEN: usize = 255;

    /// Creates the name of a current replica. Use [`Self::validate`] to check it.
    #[must_use]
    pub fn new(topic: &str, partition: i32) -> Self {
        Self { topic: topic.into(), partition, state: PartitionDirState::Current }
    }

    /// Returns the `-delete` name. `unique` distinguishes directories of the same partition.
    #[must_use]
    pub fn to_delete(&self, unique: u128) -> Self {
        Self { state: PartitionDirState::Delete(id_text(unique)), ..self.clone() }
    }

    /// Returns the `-future` name, for a replica being moved from another log directory.
    #[must_use]
    pub fn to_future(&self, unique: u128) -> Self {
        Self { state: PartitionDirState::Future(id_text(unique)), ..self.clone() }
    }

    /// Returns the `-stray` name, for a replica that is not assigned to this broker.
    #[must_use]
    pub fn to_stray(&self, unique: u128) -> Self {
        Self { state: PartitionDirState::Stray(id_text(unique)), ..self.clone() }
    }

    /// Returns the name of the current replica.
    #[must_use]
    pub fn to_current(&self) -> Self {
        Self { state: PartitionDirState::Current, ..self.clone() }
    }

    /// Parses a directory name. The partition number follows the last dash.
    ///
    /// The topic may contain dots and dashes. Returns `None` if the name is not that of a
    /// partition; Kafka refuses to start on such a directory.
    ///
    /// Source: `LocalLog.parseTopicPartitionName` in Kafka; `docs/format/segment.md#directories`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (plain, state) = split_state(name)?;
        let (topic, partition) = plain.rsplit_once('-')?;
        if topic.is_empty() {
            return None;
        }
        Some(Self { topic: topic.into(), partition: parse_partition(partition)?, state })
    }
}

impl fmt::Display for PartitionDirName {
    /// Formats the name, truncating the topic if a `-delete` or `-stray` name would be too long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, state } = self;
        let Some((id, text)) = state.parts() else { return write!(f, "{topic}-{partition}") };
        let tail = format!("-{partition}.{id}{text}");
        let topic = match state {
            PartitionDirState::Future(_) => topic,
            _ => truncate(topic, Self::MAX_LEN.saturating_sub(tail.len())),
        };
        write!(f, "{topic}{tail}")
    }
}

/// Splits off a state suffix such as `.ID-delete`. Returns `None` if the suffix is malformed.
fn split_state(name: &str) -> Option<(&str, PartitionDirState)> {
    let make = |suffix: &str, state: fn(Box<str>) -> PartitionDirState| {
        let stem = name.strip_suffix(suffix)?;
        let (plain, id) = stem.rsplit_once('.')?;
        let valid = !id.is_empty() && !name.contains(char::is_whitespace);
        valid.then(|| (plain, state(id.into())))
    };
    if name.ends_with(DELETE) {
        make(DELETE, PartitionDirState::Delete)
    } else if name.ends_with(FUTURE) {
        make(FUTURE, PartitionDirState::Future)
    } else if name.ends_with(STRAY) {
        make(STRAY, PartitionDirState::Stray)
    } else {
        Some((name, PartitionDirState::Current))
    }
}

/// Parses a partition number in canonical form: no sign and no leading zeros.
fn parse_partition(text: &str) -> Option<i32> {
    let canonical =
        text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    if canonical { text.parse().ok() } else { None }
}

/// Returns the longest prefix of `text` that has at most `max` bytes.
fn truncate(text: &str, max: usize) -> &str {
    let mut end = max.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Formats a unique id as Kafka does: a UUID without dashes.
pub(crate) fn id_text(unique: u128) -> Box<str> {
    format!("{unique:032x}").into()
}

/// Digits before the extension.
const DIGITS: usize = 20;

const DELETE: &str = "-delete";
const FUTURE: &str = "-future";
pub(crate) const STRAY: &str = "-stray";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_that_is_written_reads_back() {
        for kind in FileKind::SEGMENT.into_iter().chain([FileKind::Snapshot]) {
            for suffix in [Suffix::None, Suffix::Deleted, Suffix::Cleaned, Suffix::Swap] {
                for raw in [0, 1, 2_147_483_648, i64::MAX] {
                    let name = SegmentFileName { offset: Offset::new(raw), kind, suffix };
                    assert_eq!(SegmentFileName::parse(&name.to_string()), Some(name));
                    assert_eq!(Suffix::from_u8(suffix.to_u8()), suffix);
                }
            }
        }
    }

    /// Only names with exactly 20 digits that fit an `i64` are segment files.
    #[test]
    fn names_that_only_look_like_segments_are_rejected() {
        let wrong = [
            "5.log",
            "junk.log",
            "99999999999999999999.log",
            "-0000000000000000001.log",
            "+0000000000000000001.log",
            "0000000000000000000a.log",
            "000000000000000000001.log",
            "00000000000000000001.log.bak",
            "00000000000000000001.log.swap.deleted",
            "00000000000000000001",
            "0000000000000000000é.log",
            "leader-epoch-checkpoint",
            ".log",
            "",
        ];
        for name in wrong {
            assert_eq!(SegmentFileName::parse(name), None, "{name}");
        }
    }

    #[test]
    fn a_directory_name_keeps_its_dots_and_dashes() {
        for (text, topic, partition) in
            [("a.b-c-0", "a.b-c", 0), ("x-12", "x", 12), ("a--3", "a-", 3), ("a.-9", "a.", 9)]
        {
            let name = PartitionDirName::parse(text).unwrap();
            assert_eq!((&*name.topic, name.partition), (topic, partition));
            assert_eq!(name.to_string(), text);
        }
    }

    #[test]
    fn states_read_back_with_their_id() {
        let current = PartitionDirName::new("a.b-c", 7);
        for name in [current.to_delete(5), current.to_future(u128::MAX), current.to_stray(0)] {
            let text = name.to_string();
            assert_eq!(PartitionDirName::parse(&text), Some(name.clone()), "{text}");
            assert_eq!(name.to_current(), current);
        }
        assert_eq!(
            current.to_delete(0xab).to_string(),
            "a.b-c-7.000000000000000000000000000000ab-delete"
        );
    }

    /// A 249-character topic must stay within 255 bytes when its directory is renamed.
    #[test]
    fn a_long_topic_is_truncated_for_deletion_and_stray_but_not_for_future() {
        let long = PartitionDirName::new(&"t".repeat(249), 123);
        for name in [long.to_delete(1), long.to_stray(1)] {
            let text = name.to_string();
            assert_eq!(text.len(), PartitionDirName::MAX_LEN);
            assert_eq!(PartitionDirName::parse(&text).unwrap().partition, 123);
        }
        assert!(long.to_future(1).to_string().len() > PartitionDirName::MAX_LEN);
    }

    #[test]
    fn names_that_are_not_partitions_are_rejected() {
        let wrong = [
            "lost+found",
            ".snapshot",
            "topic",
            "-0",
            "topic-",
            "topic-x",
            "topic-+1",
            "topic-007",
            "topic-2147483648",
            "topic-0-delete",
            "topic-0.-delete",
            "to pic-0.abc-delete",
            "topic.abc-future",
            "",
        ];
        for name in wrong {
            assert_eq!(PartitionDirName::parse(name), None, "{name}");
        }
    }
}
