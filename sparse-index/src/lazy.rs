//! Deferred opening of an index.

use std::sync::{Mutex, OnceLock, PoisonError};

/// An index that is opened on first use, because most segments are never read after startup.
///
/// One thread opens the index while concurrent callers wait, so a file is never opened twice. Later
/// calls cost one atomic load. If opening fails, the next caller retries.
///
/// # Examples
///
/// ```
/// use alluvium_record_format::Offset;
/// use alluvium_sparse_index::{LazyIndex, TransactionIndexFile};
///
/// let dir = tempfile::tempdir()?;
/// let path = dir.path().join("00000000000000000000.txnindex");
/// let lazy = LazyIndex::new();
/// assert!(lazy.opened_ref().is_none());
///
/// let index = lazy.get_or_open(|| TransactionIndexFile::open(&path, Offset::new(0)))?;
/// assert!(index.is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct LazyIndex<T> {
    value: OnceLock<T>,
    opening: Mutex<()>,
}

impl<T> LazyIndex<T> {
    /// Creates an unopened index.
    #[must_use]
    pub const fn new() -> Self {
        Self { value: OnceLock::new(), opening: Mutex::new(()) }
    }

    /// Wraps an index that is already open.
    #[must_use]
    pub fn opened(value: T) -> Self {
        Self { value: OnceLock::from(value), opening: Mutex::new(()) }
    }

    /// Returns the index if it is open.
    #[must_use]
    pub fn opened_ref(&self) -> Option<&T> {
        self.value.get()
    }

    /// Returns the index, calling `open` first if necessary.
    ///
    /// # Errors
    ///
    /// Returns the error from `open`.
    pub fn get_or_open<E>(&self, open: impl FnOnce() -> Result<T, E>) -> Result<&T, E> {
        if let Some(value) = self.value.get() {
            return Ok(value);
        }
        let _guard = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(value) = self.value.get() {
            return Ok(value);
        }
        let value = open()?;
        Ok(self.value.get_or_init(|| value))
    }

    /// Removes and returns the open index. The next use reopens it.
    pub fn take(&mut self) -> Option<T> {
        self.value.take()
    }
}

impl<T> Default for LazyIndex<T> {
    fn default() -> Self {
        Self::new()
    }
}
