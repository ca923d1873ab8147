//! Decides when a file that may be mapped can shrink.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{io, ptr};

use crate::index_file::usize_of;
use crate::map::Map;

/// The index files that this process has mapped, under any path.
///
/// Accessing a mapping past the end of its file raises `SIGBUS`. Every Alluvium crate therefore
/// shortens an index through this type, which first moves the file's other mappings into memory.
#[derive(Debug)]
#[non_exhaustive]
pub struct MappedFiles;

impl MappedFiles {
    /// Sets the length of a file, like [`File::set_len`].
    ///
    /// An index that has mapped more of the file is [detached](crate::OffsetIndexFile::detach).
    ///
    /// # Errors
    ///
    /// Returns the error from `fstat`, `mmap` or `ftruncate`. The file is then unchanged.
    pub fn set_len(file: &File, len: u64) -> io::Result<()> {
        Self::inode(&file.metadata()?).lock().set_len(file, len, None)
    }

    /// Returns the state that all users of a file share.
    pub(crate) fn inode(metadata: &Metadata) -> Arc<Inode> {
        let (identity, mut inodes) = (identity_of(metadata), inodes());
        inodes.get(&identity).and_then(Weak::upgrade).unwrap_or_else(|| {
            let inode = Arc::new(Inode { identity, mappings: Mutex::default() });
            inodes.insert(identity, Arc::downgrade(&inode));
            inode
        })
    }
}

/// One file, with its own lock, so that a stalled disk delays no other file.
#[derive(Debug)]
pub(crate) struct Inode {
    identity: Identity,
    mappings: Mutex<Mappings>,
}

impl Inode {
    /// Acquires the lock that serializes mapping, resizing and detaching.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Mappings> {
        self.mappings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether `metadata` describes this file.
    pub(crate) fn is(&self, metadata: &Metadata) -> bool {
        self.identity == identity_of(metadata)
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        let mut inodes = inodes();
        // Another thread can have registered the file again.
        if inodes.get(&self.identity).is_some_and(|it| it.strong_count() == 0) {
            inodes.remove(&self.identity);
        }
    }
}

/// The mappings of one file. A reference proves that its [`Inode`] is locked.
#[derive(Debug, Default)]
pub(crate) struct Mappings(Vec<Weak<Map>>);

impl Mappings {
    pub(crate) fn register(&mut self, map: Map) -> Arc<Map> {
        let map = Arc::new(map);
        self.0.retain(|it| it.strong_count() > 0);
        self.0.push(Arc::downgrade(&map));
        map
    }

    /// Returns whether any index still uses the file's pages.
    pub(crate) fn has_attached(&self) -> bool {
        self.alive().any(|it| !it.is_detached())
    }

    /// Detaches each mapping that extends past `len`, then sets the file length.
    ///
    /// The `resizing` mapping stays attached, and must protect its own readers.
    pub(crate) fn set_len(&self, file: &File, len: u64, resizing: Option<&Map>) -> io::Result<()> {
        let others =
            self.alive().filter(|it| resizing.is_none_or(|own| !ptr::eq(own, &raw const **it)));
        for map in others.filter(|it| it.file_bytes() > usize_of(len)) {
            // Another program can have shortened the file already.
            map.detach(self, usize_of(file.metadata()?.len()))?;
        }
        file.set_len(len)
    }

    fn alive(&self) -> impl Iterator<Item = Arc<Map>> {
        self.0.iter().filter_map(Weak::upgrade)
    }
}

/// A device and an inode number.
type Identity = (u64, u64);

fn identity_of(metadata: &Metadata) -> Identity {
    (metadata.dev(), metadata.ino())
}

fn inodes() -> MutexGuard<'static, BTreeMap<Identity, Weak<Inode>>> {
    static INODES: Mutex<BTreeMap<Identity, Weak<Inode>>> = Mutex::new(BTreeMap::new());
    INODES.lock().unwrap_or_else(PoisonError::into_inner)
}
