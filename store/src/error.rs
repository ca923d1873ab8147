//! The crate's error type, and the classification of lower-level errors.

use std::error::Error as StdError;
use std::path::Path;
use std::{fmt, io, iter};

use alluvium_log_manager::{AppendError, ConfigError, LogError, ManagerError, ReadError};
use alluvium_record_format::BuildError;
use alluvium_recovery::FileError;
use alluvium_segment::{LockError, NameError, SegmentError};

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
    context: Option<&'static str>,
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
    /// The offset is outside the log, for example because retention deleted it.
    OutOfRange,
    /// A stored batch is corrupt.
    Corrupt,
    /// A file operation failed. After a failed sync, the store must be reopened.
    Storage,
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the underlying error, for downcasting or walking its sources.
    #[must_use]
    pub fn get_ref(&self) -> &(dyn StdError + 'static) {
        &*self.inner
    }

    pub(crate) fn new(kind: ErrorKind, inner: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self { kind, context: None, inner: inner.into() }
    }

    /// Puts `context` in front of the message. The underlying error keeps its type.
    #[cfg(feature = "tiered")]
    pub(crate) fn context(self, context: &'static str) -> Self {
        Self { context: Some(context), ..self }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidInput, message.into())
    }

    /// Returns a function that adds the failed action and its path to an I/O error.
    pub(crate) fn io(action: &str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| {
            let message = format!("cannot {action} {}: {error}", path.display());
            io::Error::new(error.kind(), message).into()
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

/// Implements `From` for each error type. Variants that are not listed are `Storage`.
macro_rules! classify {
    ($($source:ty { $($pattern:pat => $kind:ident,)* })*) => {$(
        impl From<$source> for Error {
            fn from(error: $source) -> Self {
                $(if matches!(error, $pattern) {
                    return Self::new(ErrorKind::$kind, error);
                })*
                Self::new(ErrorKind::Storage, error)
            }
        }
    )*};
}

classify! {
    io::Error {}
    FileError {}
    BuildError { _ => InvalidInput, }
    ConfigError { _ => InvalidInput, }
    NameError { _ => InvalidInput, }
    LockError { LockError::Held { .. } => Locked, }
    SegmentError { SegmentError::Corrupt { .. } => Corrupt, }
    LogError {
        LogError::Closed { .. } => Closed,
        LogError::OffsetOutOfRange { .. } => OutOfRange,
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
            #[cfg(feature = "tiered")]
            ReadError::Source(source) => {
                let tiered = source.downcast::<alluvium_tiered::TieredError>();
                return tiered
                    .map_or_else(|it| Self::new(ErrorKind::Storage, it), |it| (*it).into());
            }
            ReadError::OutOfRange { .. } | ReadError::Truncated { .. } => ErrorKind::OutOfRange,
            ReadError::Corrupt { .. } => ErrorKind::Corrupt,
            ReadError::NotAPartition { .. } => ErrorKind::InvalidInput,
            _ => ErrorKind::Storage,
        };
        Self::new(kind, error)
    }
}
