//! A per-thread hook that lets an async runtime move its other tasks away before a disk wait.
//!
//! Reads and appends usually touch only the page cache, so a thread handoff would dominate their
//! cost. The storage crates pass the rare slow steps to [`run`]: opening a file, reading uncached
//! data, allocating blocks and rolling a segment.
//!
//! ```
//! use alluvium_platform::blocking;
//!
//! // On tokio, the handler is `|wait| tokio::task::block_in_place(wait)`.
//! let exists = blocking::with_handler(|wait| wait(), || blocking::run(|| std::fs::exists(".")));
//! assert!(exists.unwrap());
//! ```

use std::cell::Cell;

/// A function that calls its argument, which may wait for the disk, on the current thread.
pub type Handler = fn(&mut dyn FnMut());

thread_local! {
    static HANDLER: Cell<Option<Handler>> = const { Cell::new(None) };
}

/// Runs `work` and passes its disk waits to `handler`.
///
/// The handler may be called while a log's locks are held, so it must not access the log.
pub fn with_handler<T>(handler: Handler, work: impl FnOnce() -> T) -> T {
    let _restore = Restore(HANDLER.replace(Some(handler)));
    work()
}

/// Returns whether this thread has a handler. Without one, there is no need to predict a wait.
#[inline]
#[must_use]
pub fn has_handler() -> bool {
    HANDLER.get().is_some()
}

/// Runs `wait` through this thread's handler, if there is one. Nested calls run directly.
///
/// # Panics
///
/// Panics if the handler does not call its argument.
pub fn run<T>(wait: impl FnOnce() -> T) -> T {
    let Some(handler) = HANDLER.take() else { return wait() };
    let _restore = Restore(Some(handler));
    let (mut wait, mut result) = (Some(wait), None);
    handler(&mut || {
        if let Some(wait) = wait.take() {
            result = Some(wait());
        }
    });
    result.expect("a blocking handler must call its argument")
}

/// Restores the previous handler, also during unwinding.
struct Restore(Option<Handler>);

impl Drop for Restore {
    fn drop(&mut self) {
        HANDLER.set(self.0);
    }
}
