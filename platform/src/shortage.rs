//! Tells a temporary lack of resources from a failure of the disk.

use std::error::Error;
use std::{fmt, io, iter};

use rustix::io::Errno;

/// A resource that ran out. The failed call can succeed once the resource is available again.
///
/// # Examples
///
/// ```
/// use std::io;
///
/// use alluvium_platform::Shortage;
///
/// assert_eq!(Shortage::of(&io::Error::from(io::ErrorKind::StorageFull)), Some(Shortage::Space));
/// assert_eq!(Shortage::of(&io::Error::other("input/output error")), None);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Shortage {
    /// The file system has no free block or inode (`ENOSPC`).
    Space,
    /// A disk quota is exhausted (`EDQUOT`).
    Quota,
    /// The process or the system has no free file descriptor (`EMFILE`, `ENFILE`).
    Descriptors,
    /// Memory, a mapping or a thread is unavailable (`ENOMEM`, `EAGAIN`).
    Memory,
}

impl Shortage {
    /// Returns the shortage that caused `error`, searching all its sources.
    ///
    /// Returns `None` for a [`failed_sync`], regardless of its error number.
    #[must_use]
    pub fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        if causes(error).any(<dyn Error>::is::<FailedSync>) {
            return None;
        }
        causes(error).find_map(Self::of_cause)
    }

    /// Returns whether the resource belongs to the disk rather than to the process.
    #[must_use]
    pub const fn is_storage(self) -> bool {
        matches!(self, Self::Space | Self::Quota)
    }

    fn of_cause(cause: &(dyn Error + 'static)) -> Option<Self> {
        cause.downcast_ref().copied().or_else(|| Self::of_call(cause.downcast_ref()?))
    }

    fn of_call(error: &io::Error) -> Option<Self> {
        match (error.kind(), Errno::from_io_error(error)) {
            (io::ErrorKind::StorageFull, _) => Some(Self::Space),
            (io::ErrorKind::QuotaExceeded, _) => Some(Self::Quota),
            (_, Some(Errno::MFILE | Errno::NFILE)) => Some(Self::Descriptors),
            (io::ErrorKind::OutOfMemory, _) | (_, Some(Errno::AGAIN)) => Some(Self::Memory),
            _ => None,
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Space => "no space left on device",
            Self::Quota => "disk quota exceeded",
            Self::Descriptors => "too many open files",
            Self::Memory => "cannot allocate memory",
        })
    }
}

impl Error for Shortage {}

/// Returns whether a full disk or an exhausted quota caused `error`, even if it failed a sync.
#[must_use]
pub fn is_storage_full(error: &(dyn Error + 'static)) -> bool {
    causes(error).filter_map(Shortage::of_cause).any(Shortage::is_storage)
}

/// Marks the error of `fsync`, `fdatasync` or `msync`, so that it never counts as a [`Shortage`].
///
/// Linux may drop the dirty pages after a failed writeback, so a retry can falsely succeed. The
/// result has the same kind and message as `error`.
#[must_use]
pub fn failed_sync(error: io::Error) -> io::Error {
    match Shortage::of_call(&error) {
        // Only opening a file needs a descriptor, so the sync did not start.
        None | Some(Shortage::Descriptors) => error,
        Some(_) => io::Error::new(error.kind(), FailedSync(error)),
    }
}

/// Formats an error and its causes on one line. Omits a cause that the previous message quotes.
pub fn with_causes(error: &dyn Error) -> String {
    let chain = iter::successors(Some(error), |&error| error.source());
    let mut messages: Vec<_> = chain.map(ToString::to_string).collect();
    messages.dedup_by(|cause, previous| previous.ends_with(&format!(": {cause}")));
    messages.join(": ")
}

#[derive(Debug)]
struct FailedSync(io::Error);

impl fmt::Display for FailedSync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for FailedSync {}

/// Iterates over `error` and its sources, including the payloads that `io::Error::source` skips.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&cause| match cause.downcast_ref::<io::Error>() {
        Some(wrapper) => wrapper.get_ref().map(|payload| payload as _),
        None => cause.source(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_number_has_one_class_even_when_wrapped() {
        for (errno, expected) in [
            (Errno::NOSPC, Some(Shortage::Space)),
            (Errno::DQUOT, Some(Shortage::Quota)),
            (Errno::MFILE, Some(Shortage::Descriptors)),
            (Errno::NFILE, Some(Shortage::Descriptors)),
            (Errno::NOMEM, Some(Shortage::Memory)),
            (Errno::AGAIN, Some(Shortage::Memory)),
            (Errno::IO, None),
            (Errno::ROFS, None),
            (Errno::NOENT, None),
        ] {
            assert_eq!(Shortage::of(&io::Error::from(errno)), expected, "{errno}");
            let wrapped = io::Error::other(io::Error::other(io::Error::from(errno)));
            assert_eq!(Shortage::of(&wrapped), expected, "{errno}");
        }
    }

    #[test]
    fn a_failed_sync_is_not_a_shortage_but_keeps_its_kind_and_message() {
        let (original, marked) = (io::Error::from(Errno::NOSPC), failed_sync(Errno::NOSPC.into()));
        assert_eq!((marked.kind(), marked.to_string()), (original.kind(), original.to_string()));
        assert!(is_storage_full(&marked));
        assert_eq!(Shortage::of(&marked), None);
        assert_eq!(Shortage::of(&io::Error::new(marked.kind(), marked)), None);
    }
}
