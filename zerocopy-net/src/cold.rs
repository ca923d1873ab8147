//! Detects and loads cold file ranges, whose pages are not in the page cache.
//!
//! A [`Load`] reads one range of a file in order, on the threads of its disk. A [`Stream`] keeps a
//! load ahead of a sequential reader, and a sender has one in its [`Streams`] for each cold file.

mod disk;
mod load;
mod probe;
mod stream;
mod traffic;

pub(crate) use self::load::Load;
pub(crate) use self::probe::{has_pages, has_pages_by_count, is_cached, looks_cold, read_checked};
pub(crate) use self::stream::{MAX_AHEAD_BYTES, Prefetch, Stream, Streams, follows};

/// The number of bytes checked, and loaded if necessary, at a time.
pub(crate) const WINDOW_BYTES: u64 = 1024 * 1024;
