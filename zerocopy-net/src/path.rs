//! The zero-copy and copying send paths.

use std::fmt;

use alluvium_platform::socket::Errno;

/// The way file data reaches a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SendPath {
    /// From page cache to socket, by `sendfile`.
    ZeroCopy,
    /// Through a buffer: `pread`, then a write.
    Copy(CopyReason),
}

/// The reason file data is copied through a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CopyReason {
    /// The caller requested copying.
    Asked,
    /// The stream transforms the data, as TLS does.
    Wrapped,
    /// The kernel rejected `sendfile` with this `errno`.
    Refused(i32),
    /// Zero-copy sends are not supported on this platform.
    Unsupported,
}

impl CopyReason {
    /// Returns the value of the `reason` metric label.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Asked => "asked",
            Self::Wrapped => "wrapped",
            Self::Refused(_) => "refused",
            Self::Unsupported => "unsupported",
        }
    }
}

impl fmt::Display for CopyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Asked => f.write_str("the caller requested copying"),
            Self::Wrapped => f.write_str("the stream is wrapped, for example by TLS"),
            Self::Unsupported => f.write_str("zero-copy sends require Linux"),
            Self::Refused(number) => {
                let source = std::io::Error::from_raw_os_error(*number);
                write!(f, "sendfile was rejected: {source}")
            }
        }
    }
}

/// Returns a reason to copy if `errno` means that `sendfile` is unsupported but copying may work.
pub(crate) fn refusal(errno: Errno) -> Option<CopyReason> {
    let refused = matches!(
        errno,
        Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP | Errno::SPIPE | Errno::PERM | Errno::ACCESS
    );
    refused.then(|| CopyReason::Refused(errno.raw_os_error()))
}
