//! Backing memory for the offset map and the status bitmaps. Uses huge pages where available to
//! speed up random access.

use std::fmt;

use memmap2::MmapMut;

/// A fixed-size, zero-initialized array of 16-byte rows.
pub(crate) struct Memory(Pages);

enum Pages {
    Mapped(MmapMut),
    Heap(Vec<u8>),
}

impl Memory {
    /// Allocates `rows` rows, or returns `None` if allocation fails. Pages are committed on first
    /// write.
    pub(crate) fn zeroed(rows: usize) -> Option<Self> {
        let bytes = rows.checked_mul(ROW_BYTES)?;
        isize::try_from(bytes).ok()?;
        if bytes < MAPPED_BYTES {
            return Some(Self(Pages::Heap(vec![0; bytes])));
        }
        let map = MmapMut::map_anon(bytes).ok()?;
        // Huge pages are only an optimization, so a failure is ignored.
        #[cfg(target_os = "linux")]
        if bytes >= HUGE_BYTES {
            drop(map.advise(memmap2::Advice::HugePage));
        }
        Some(Self(Pages::Mapped(map)))
    }

    /// Returns the memory as 8-byte words.
    #[inline]
    pub(crate) fn words(&self) -> &[[u8; 8]] {
        self.rows().as_flattened().as_chunks().0
    }

    #[inline]
    pub(crate) fn words_mut(&mut self) -> &mut [[u8; 8]] {
        self.rows_mut().as_flattened_mut().as_chunks_mut().0
    }

    pub(crate) fn one_row() -> Self {
        Self(Pages::Heap(vec![0; ROW_BYTES]))
    }

    #[inline]
    pub(crate) fn rows(&self) -> &[[u8; ROW_BYTES]] {
        let bytes: &[u8] = match &self.0 {
            Pages::Mapped(map) => map,
            Pages::Heap(bytes) => bytes,
        };
        bytes.as_chunks().0
    }

    #[inline]
    pub(crate) fn rows_mut(&mut self) -> &mut [[u8; ROW_BYTES]] {
        let bytes: &mut [u8] = match &mut self.0 {
            Pages::Mapped(map) => map,
            Pages::Heap(bytes) => bytes,
        };
        bytes.as_chunks_mut().0
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory").field("rows", &self.rows().len()).finish()
    }
}

pub(crate) const ROW_BYTES: usize = 16;

/// Size from which memory is mapped. Unlike freed heap memory, it returns to the operating system.
const MAPPED_BYTES: usize = 16 << 10;

/// Size of a huge page.
#[cfg(target_os = "linux")]
const HUGE_BYTES: usize = 2 << 20;
