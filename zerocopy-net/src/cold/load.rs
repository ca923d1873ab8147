//! One range of a file that is being read into the page cache.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use alluvium_platform::cache::Loader;

use super::disk::{Disk, Ticket, Turn};
use super::{MAX_AHEAD_BYTES, WINDOW_BYTES, has_pages};
use crate::lock;

/// Reads a growing range in order, one run per turn.
///
/// Dropping it cancels the rest. It does not keep the file open. A failed read counts as done,
/// because the send meets the error again and reports it.
#[derive(Debug)]
pub(crate) struct Load {
    file: Weak<File>,
    /// The length of the file at the start. The range stays within it.
    file_len: u64,
    began: Instant,
    disk: Arc<Disk>,
    /// Taken before the disk's lock.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The first byte that is not loaded.
    next: u64,
    end: u64,
    /// Set while the load is queued or has its turn.
    ticket: Option<Ticket>,
    /// The tasks to wake after the next turn.
    wakers: Vec<Waker>,
}

impl Load {
    /// Creates a load with an empty range at `position`.
    pub(crate) fn at(file: &Arc<File>, position: u64) -> Arc<Self> {
        let (device, file_len) = file.metadata().map_or((0, 0), |it| (it.dev(), it.len()));
        let state = State { next: position, end: position, ticket: None, wakers: Vec::new() };
        let (file, disk) = (Arc::downgrade(file), Disk::of(device));
        Arc::new(Self { file, file_len, began: Instant::now(), disk, state: Mutex::new(state) })
    }

    /// Returns whether the file is open and had data at `position`.
    pub(super) fn can_reach(&self, position: u64) -> bool {
        position < self.file_len && self.file.strong_count() > 0
    }

    pub(super) fn is_fast(&self) -> bool {
        self.disk.is_fast()
    }

    /// Extends the range to `end`.
    pub(crate) fn extend(self: &Arc<Self>, end: u64) {
        let mut state = lock(&self.state);
        state.end = state.end.max(end.min(self.file_len));
        if state.next < state.end && state.ticket.is_none() {
            match self.disk.submit(self) {
                Ok(ticket) => state.ticket = Some(ticket),
                // The sender then waits for the disk itself.
                Err(_no_thread) => state.next = state.end,
            }
        }
    }

    /// Leaves out the bytes before `position`, which the reader has passed.
    pub(crate) fn skip_to(&self, position: u64) {
        let mut state = lock(&self.state);
        state.next = state.next.max(position);
    }

    /// Leaves out the bytes from `position` if they are cached as far as the kernel reads ahead.
    ///
    /// A reader that reaches cached data then does not queue behind the disk's other readers.
    pub(crate) fn skip_cached(&self, file: &File, position: u64) {
        let end = self.file_len.min(position.saturating_add(MAX_AHEAD_BYTES));
        if has_pages(file, position..end) {
            self.skip_to(end);
        }
    }

    /// Returns whether the load is too recent for its pages to have been evicted.
    pub(crate) fn is_recent(&self) -> bool {
        self.began.elapsed() < Duration::from_secs(1)
    }

    /// Returns whether nothing before `position` is left to load.
    pub(crate) fn has_reached(&self, position: u64) -> bool {
        lock(&self.state).has_reached(position)
    }

    /// Like [`Self::has_reached`], but otherwise gives the load priority and registers `waker`.
    #[cfg_attr(not(feature = "tokio"), expect(dead_code, reason = "only async sends wait"))]
    pub(crate) fn poll_reached(&self, position: u64, waker: &Waker) -> Poll<()> {
        let mut state = lock(&self.state);
        if state.has_reached(position) {
            return Poll::Ready(());
        }
        if let Some(ticket) = &mut state.ticket {
            self.disk.promote(ticket);
        }
        if !state.wakers.iter().any(|it| it.will_wake(waker)) {
            state.wakers.push(waker.clone());
        }
        Poll::Pending
    }

    /// Loads the next run, blocking on the disk. Wakes the senders after each window.
    pub(super) fn take_turn(self: &Arc<Self>, loader: &mut Loader, mut turn: Turn<'_>) {
        let State { mut next, end, .. } = *lock(&self.state);
        let file = self.file.upgrade();
        let run_end = file.as_ref().map_or(end, |it| turn.start(it, next..end));
        loop {
            let until = run_end.min(next.saturating_add(WINDOW_BYTES));
            let is_loaded = file.as_ref().is_some_and(|it| loader.load(it, next..until).is_ok());
            turn.note_loaded(until.saturating_sub(next));
            next = if is_loaded { until } else { end };
            if next >= run_end {
                break;
            }
            self.publish(next, false);
        }
        drop((file, turn));
        self.publish(next, true);
    }

    fn publish(self: &Arc<Self>, loaded_until: u64, ends_turn: bool) {
        let mut state = lock(&self.state);
        state.next = state.next.max(loaded_until);
        if ends_turn {
            state.ticket = (state.next < state.end).then(|| self.disk.requeue(self));
        }
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl State {
    fn has_reached(&self, position: u64) -> bool {
        self.next >= position.min(self.end)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        if let Some(ticket) = lock(&self.state).ticket {
            self.disk.cancel(ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use testkit::eventually;

    use super::*;

    fn on_device(device: u64, file: &Arc<File>) -> Arc<Load> {
        let mut load = Load::at(file, 0);
        Arc::get_mut(&mut load).unwrap().disk = Disk::of(device);
        load
    }

    #[test]
    fn a_stalled_device_delays_neither_another_one_nor_cached_data() {
        alluvium_platform::seccomp::allow_cache_queries();
        let file = Arc::new(tempfile::tempfile().unwrap());
        (&*file).write_all(&[1; 5000]).unwrap();
        // Each thread stalls at the lock of its load.
        let stalled = [(); 8].map(|()| on_device(u64::MAX, &file));
        let guards = stalled.each_ref().map(|it| (lock(&it.state), it.disk.submit(it).unwrap()));
        let [queued, cached, other] = [0, 0, 1].map(|it| on_device(u64::MAX - it, &file));
        for load in [&queued, &cached, &other] {
            load.extend(5000);
        }
        eventually(|| other.has_reached(5000));
        cached.skip_cached(&file, 0);
        assert!(cached.has_reached(5000) && !queued.has_reached(1));
        drop(guards);
        eventually(|| queued.has_reached(5000));
    }
}
