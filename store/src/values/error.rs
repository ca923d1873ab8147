//! The crate's error type, and the classification of lower-level errors.

use std::error::Error as StdError;
use std::ops::Range;
use std::path::Path;
use std::{fmt, io, iter};

use alluvium_log_manager::config::ConfigError;
use alluvium_log_manager::node::NodeError;
use alluvium_log_manager::read::MissingOffsets;
use alluvium_log_manager::{AppendError, LogError, ManagerError, ReadError};
use alluvium_platform::shortage::is_storage_full;
use alluvium_record_format::BuildError;
use alluvium_recovery::FileError;
use alluvium_segment::platform::Shortage;
use alluvium_segment::{LockError, NameError, SegmentError};

use super::units::from_offset;

/// The result of a store operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from any store operation. The message includes all underlying causes.
///
/// # Examples
///
/// ```
/// use alluvium_store::{ErrorKind, Store};
///
/// let dir = tempfile::tempdir()?;
/// let error = Store::open(&dir)?.log("not/a/name").unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::InvalidInput);
/// # Ok::<(), alluvium_store::Error>(())
/// ```
pub struct Error {
    kind: ErrorKind,
    must_reopen: bool,
    context: Option<&'static str>,
    /// The offsets of a corrupt batch, or an empty range at the actual offset of a conflict.
    offsets: Option<Box<Range<u64>>>,
    inner: Box<dyn StdError + Send + Sync>,
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A name, path, config or record was rejected.
    InvalidInput,
    /// The directory is in use, by another process or by handles in this one.
    Locked,
    /// The store was closed, or the log was deleted.
    Closed,
    /// The offset is outside the log, for example because retention or a truncation deleted it.
    OutOfRange,
    /// A stored batch is corrupt, or records are lost. See [`Error::unreadable_offsets`].
    Corrupt,
    /// A file operation failed. See [`Error::shortage`] and [`Error::must_reopen`].
    Storage,
    /// The log or a consumer is not in the expected state. See [`Error::actual_offset`].
    Conflict,
    /// The log has reached its [size cap](crate::Config::max_bytes).
    Full,
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns whether the cause is a full disk or an exhausted quota.
    ///
    /// Unless [`must_reopen`](Self::must_reopen) is also true, free some space and retry.
    #[must_use]
    pub fn is_storage_full(&self) -> bool {
        is_storage_full(self.get_ref())
    }

    /// Returns the resource that ran out, if the call can be retried once that is available again.
    #[must_use]
    pub fn shortage(&self) -> Option<Shortage> {
        Shortage::of(self.get_ref()).filter(|_| !self.must_reopen)
    }

    /// Returns whether the store is unusable until all its handles are dropped and it is reopened.
    ///
    /// This follows a failed sync or a device error. The outcome of the failed call is unknown.
    #[must_use]
    pub const fn must_reopen(&self) -> bool {
        self.must_reopen
    }

    /// Returns the log's end offset, the consumer's position or the offset of the key's last
    /// record, for a `Conflict`.
    #[must_use]
    pub fn actual_offset(&self) -> Option<u64> {
        self.offsets.as_ref().filter(|_| self.kind == ErrorKind::Conflict).map(|it| it.end)
    }

    /// Returns the offsets that a read could not get, because they are corrupt or
    /// [lost](Self::missing_offsets). A read can resume at the end of the range.
    #[must_use]
    pub fn unreadable_offsets(&self) -> Option<Range<u64>> {
        let corrupt = self.offsets.as_deref().filter(|_| self.kind == ErrorKind::Corrupt);
        corrupt.cloned().or_else(|| self.missing_offsets())
    }

    /// Returns the underlying error, for downcasting or walking its sources.
    #[must_use]
    pub fn get_ref(&self) -> &(dyn StdError + 'static) {
        &*self.inner
    }

    pub(crate) fn new(kind: ErrorKind, inner: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self { kind, must_reopen: false, context: None, offsets: None, inner: inner.into() }
    }

    /// Puts `context` in front of the message. The underlying error keeps its type.
    #[cfg(feature = "tiered")]
    pub(crate) fn context(self, context: &'static str) -> Self {
        Self { context: Some(context), ..self }
    }

    /// Creates a `Storage` error that keeps `cause` among its sources.
    pub(crate) fn caused(message: String, cause: impl StdError + Send + Sync + 'static) -> Self {
        Self::new(ErrorKind::Storage, Caused(message, Box::new(cause)))
    }

    pub(crate) fn needing_reopen(mut self, is_needed: bool) -> Self {
        self.must_reopen |= is_needed && self.kind == ErrorKind::Storage;
        self
    }

    /// Copies an error that requires a reopen.
    pub(crate) fn for_other_caller(&self) -> Self {
        Self::new(self.kind, self.to_string()).needing_reopen(self.must_reopen)
    }

    /// Succeeds for a shortage, whose work is retried later, and fails for any other error.
    pub(crate) fn unless_shortage(self) -> Result<()> {
        self.shortage().map(drop).ok_or(self)
    }

    /// Returns whether this is `Closed`, and not because the log was deleted.
    pub(crate) fn is_store_closed(&self) -> bool {
        let is_deleted =
            matches!(self.inner.downcast_ref(), Some(LogError::Closed { is_deleted: true, .. }));
        self.kind == ErrorKind::Closed && !is_deleted
    }

    pub(crate) fn at_offsets(self, offsets: Range<u64>) -> Self {
        Self { offsets: Some(Box::new(offsets)), ..self }
    }

    pub(crate) fn conflict(message: String, actual: u64) -> Self {
        Self::new(ErrorKind::Conflict, message).at_offsets(actual..actual)
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidInput, message.into())
    }

    /// Returns a function that adds the failed action and its path to an I/O error.
    pub(crate) fn io(action: &str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| {
            let (kind, message) = (error.kind(), format!("cannot {action} {}", path.display()));
            io::Error::new(kind, Caused(message, Box::new(error))).into()
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.context.map_or(Ok(()), |context| write!(f, "{context}: "))?;
        write!(f, "{}", self.inner)?;
        iter::successors(self.inner.source(), |&cause| cause.source())
            .try_for_each(|cause| write!(f, ": {cause}"))
    }
}

// `main` and `unwrap` print this form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind)
    }
}

impl StdError for Error {}

/// A message and its cause.
#[derive(Debug)]
struct Caused(String, Box<dyn StdError + Send + Sync>);

impl fmt::Display for Caused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl StdError for Caused {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&*self.1)
    }
}

/// Returns whether `error` reports a log directory that went offline after it was opened.
fn is_offline(error: &(dyn StdError + 'static)) -> bool {
    iter::successors(Some(error), |&cause| cause.source()).any(|cause| {
        cause.downcast_ref().is_some_and(LogError::must_reopen)
            || matches!(
                cause.downcast_ref(),
                Some(ManagerError::Offline { .. } | ManagerError::AllOffline)
            )
    })
}

/// Implements `From` for each error type. Variants that are not listed are `Storage`.
macro_rules! classify {
    ($($source:ty { $($pattern:pat => $kind:ident,)* })*) => {$(
        impl From<$source> for Error {
            fn from(error: $source) -> Self {
                $(if matches!(error, $pattern) {
                    return Self::new(ErrorKind::$kind, error);
                })*
                let is_offline = is_offline(&error);
                Self::new(ErrorKind::Storage, error).needing_reopen(is_offline)
            }
        }
    )*};
}

classify! {
    io::Error {}
    NodeError {}
    FileError { FileError::Unreplayed { .. } => Corrupt, }
    BuildError { _ => InvalidInput, }
    ConfigError { _ => InvalidInput, }
    NameError { _ => InvalidInput, }
    LockError { LockError::Held { .. } => Locked, }
    SegmentError { SegmentError::Corrupt { .. } => Corrupt, }
    LogError {
        LogError::Closed { .. } => Closed,
        LogError::OffsetOutOfRange { .. } => OutOfRange,
        LogError::Missing { .. } | LogError::Corrupt { .. } => Corrupt,
        LogError::Segment { source: SegmentError::Corrupt { .. }, .. } => Corrupt,
    }
    ManagerError {
        ManagerError::Locked { .. } => Locked,
        ManagerError::Stopped => Closed,
        ManagerError::InvalidPartition { .. } | ManagerError::Unknown { .. } => InvalidInput,
    }
}

impl From<AppendError> for Error {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Log { source, .. } => source.into(),
            _ => Self::new(ErrorKind::InvalidInput, error),
        }
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        let kind = match error {
            ReadError::Log(source) => return source.into(),
            ReadError::Segment(source) => return source.into(),
            ReadError::File(source @ FileError::Unreplayed { .. }) => return source.into(),
            #[cfg(feature = "tiered")]
            ReadError::Source(source) => {
                let tiered = source.downcast::<alluvium_tiered::TieredError>();
                return tiered
                    .map_or_else(|it| Self::new(ErrorKind::Storage, it), |it| (*it).into());
            }
            ReadError::OutOfRange { .. }
            | ReadError::Truncated { .. }
            | ReadError::MissedDeletes { .. } => ErrorKind::OutOfRange,
            ReadError::Corrupt { .. } | ReadError::Missing(_) => ErrorKind::Corrupt,
            ReadError::NotAPartition { .. } | ReadError::Remote { .. } => ErrorKind::InvalidInput,
            _ => ErrorKind::Storage,
        };
        Self::new(kind, error)
    }
}

impl Error {
    /// Returns the offsets that a read or backup could not get because records are lost. A read can
    /// resume at the end of the range.
    ///
    /// The range can also be an intact batch whose transaction marker may be among lost records.
    #[must_use]
    pub fn missing_offsets(&self) -> Option<Range<u64>> {
        match (self.get_ref().downcast_ref(), self.get_ref().downcast_ref()) {
            (Some(ReadError::Missing(missing)), _) => Some(range_of(missing)),
            (_, Some(LogError::Missing { source, .. })) => Some(range_of(source)),
            _ => None,
        }
    }
}

pub(crate) fn range_of(missing: &MissingOffsets) -> Range<u64> {
    from_offset(missing.offsets.start)..from_offset(missing.offsets.end)
}

pub(crate) fn truncated(offset: u64) -> Error {
    let message = format!("the log was truncated at offset {offset} during the read");
    Error::new(ErrorKind::OutOfRange, message)
}
