//! Public methods that the index types have in common.

/// Implements the methods that do not depend on the entry format.
macro_rules! shared_methods {
    ($index:ident) => {
        impl $index {
            /// Removes all entries, without changing the file length.
            ///
            /// # Errors
            ///
            /// Fails with [`Refusal::Sealed`] if the index is read-only.
            pub fn truncate(&self) -> Result<(), IndexError> {
                self.file.truncate(&mut *self.file.writer()?, 0);
                Ok(())
            }

            /// Sets the file length to `bytes`, rounded down to whole entries, and returns whether
            /// it changed.
            ///
            /// # Errors
            ///
            /// Returns [`IndexError::Refused`] if the index is sealed, entries would be lost, or
            /// `bytes` exceeds the maximum set at opening. Also fails on an I/O error or if the
            /// file was changed externally.
            pub fn resize(&self, bytes: u32) -> Result<bool, IndexError> {
                self.file.resize(&mut *self.file.writer()?, bytes)
            }

            /// Makes room like [`resize`](Self::resize), but lets the file grow with its entries.
            ///
            /// # Errors
            ///
            /// See [`resize`](Self::resize).
            pub fn set_capacity(&self, bytes: u32) -> Result<(), IndexError> {
                self.file.set_capacity(&mut *self.file.writer()?, bytes)
            }

            /// Truncates the file after its last entry and returns whether the length changed.
            ///
            /// Call this when sealing a segment. An empty index becomes an empty file.
            ///
            /// # Errors
            ///
            /// See [`resize`](Self::resize).
            pub fn trim_to_valid_size(&self) -> Result<bool, IndexError> {
                self.file.trim(&mut *self.file.writer()?)
            }

            /// Preallocates disk blocks for the next `entries` appends, up to the index's capacity.
            ///
            /// Does nothing on Btrfs, where every write needs a new block anyway.
            ///
            /// # Errors
            ///
            /// Returns [`IndexError::DiskFull`] if there is no space. Also fails on an I/O error,
            /// if the index is sealed, or if the file was changed externally.
            pub fn reserve(&self, entries: usize) -> Result<(), IndexError> {
                self.file.reserve_slots(&mut *self.file.writer()?, entries)
            }

            /// Syncs the entries and file length to disk. Appends and lookups continue
            /// concurrently.
            ///
            /// Reopening the file then shows exactly these entries. Padding is removed if it would
            /// be taken for an entry, or the only entry for padding.
            ///
            /// # Errors
            ///
            /// Fails if `fsync` fails or the file was changed externally.
            pub fn flush(&self) -> Result<(), IndexError> {
                self.file.flush()
            }

            /// Copies the entries of a mapped index into memory, so that any process may change its
            /// file. Lookups keep their results, and changes fail with [`Refusal::Outdated`].
            ///
            /// Does nothing if the index is not mapped.
            ///
            /// # Errors
            ///
            /// Fails if the mapping cannot be replaced. Later lookups use the copy regardless.
            pub fn detach(&self) -> Result<(), IndexError> {
                self.file.detach()
            }

            /// Returns whether a truncation could not erase its entries from the file. Reopening
            /// the file would bring them back, until it is trimmed or flushed.
            #[must_use]
            pub fn has_stale_entries(&self) -> bool {
                self.file.has_stale_entries()
            }

            /// Updates the path after the file or its directory has been renamed.
            pub fn set_path(&self, path: std::path::PathBuf) {
                self.file.set_path(path);
            }

            /// Checks that the file has not been resized or replaced externally.
            ///
            /// A lookup in a truncated file raises `SIGBUS`. The check costs three system calls,
            /// and appends run it whenever they allocate blocks.
            ///
            /// # Errors
            ///
            /// Returns [`IndexError::Changed`], [`IndexError::Replaced`] or [`IndexError::Io`].
            pub fn check_backing(&self) -> Result<(), IndexError> {
                self.file.check_backing(&self.file.lock())
            }

            /// Returns the segment's base offset.
            #[must_use]
            pub const fn base_offset(&self) -> Offset {
                self.base
            }

            /// Returns the number of entries.
            #[must_use]
            pub fn len(&self) -> usize {
                self.file.len()
            }

            /// Returns whether the index has no entries.
            #[must_use]
            pub fn is_empty(&self) -> bool {
                self.file.len() == 0
            }

            /// Returns the number of entries that fit in the index's current capacity.
            #[must_use]
            pub fn max_entries(&self) -> usize {
                self.file.capacity()
            }

            /// Returns the file length in bytes.
            #[must_use]
            pub fn size_bytes(&self) -> u64 {
                self.file.file_bytes()
            }
        }
    };
}

/// Implements the methods of a read-only view that do not depend on the entry format.
macro_rules! view_methods {
    ($index:ident, $entry_len:ident) => {
        impl<'a> $index<'a> {
            /// The size of an entry in bytes.
            pub const ENTRY_LEN: usize = $entry_len;

            /// Creates a view of the index of the segment at `base`.
            ///
            /// Ignores a partial trailing entry, which [`spare_bytes`](Self::spare_bytes) reports.
            #[must_use]
            pub const fn new(base: Offset, bytes: &'a [u8]) -> Self {
                let (entries, spare) = bytes.as_chunks();
                Self { base, entries, spare_bytes: spare.len() }
            }

            /// Returns the number of entries, including any padding.
            #[must_use]
            pub const fn len(&self) -> usize {
                self.entries.len()
            }

            /// Returns whether the index has no entries.
            #[must_use]
            pub const fn is_empty(&self) -> bool {
                self.entries.is_empty()
            }

            /// Returns the number of bytes after the last complete entry.
            #[must_use]
            pub const fn spare_bytes(&self) -> usize {
                self.spare_bytes
            }
        }
    };
}

pub(crate) use {shared_methods, view_methods};
