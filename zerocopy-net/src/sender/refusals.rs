//! Tracks `sendfile` rejections to tell an unsupported file from an unsupported socket.

use std::fs::File;
use std::sync::{Arc, Weak};

/// The number of consecutive rejected files after which the socket counts as unsupported.
const MAX_CONSECUTIVE: u8 = 3;

/// The last rejected file and the number of rejections since the last success.
#[derive(Debug)]
pub(crate) struct Refusals {
    last: Weak<File>,
    in_a_row: u8,
}

impl Refusals {
    pub(crate) const fn new() -> Self {
        Self { last: Weak::new(), in_a_row: 0 }
    }

    /// Records a rejection. Returns whether the socket now counts as unsupported.
    pub(crate) fn note(&mut self, file: &Arc<File>) -> bool {
        self.last = Arc::downgrade(file);
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.in_a_row >= MAX_CONSECUTIVE
    }

    /// Records a successful `sendfile`.
    pub(crate) const fn note_success(&mut self) {
        self.in_a_row = 0;
    }

    /// Returns whether this is the last rejected file.
    pub(crate) fn is_last(&self, file: &Arc<File>) -> bool {
        self.last.as_ptr() == Arc::as_ptr(file)
    }
}
