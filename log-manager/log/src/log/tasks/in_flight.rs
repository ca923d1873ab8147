//! Tracks a log's running background tasks.
//!
//! A running task holds the log and therefore the directory lock. Closing waits for running tasks
//! and rejects new ones.

use std::sync::Arc;

use crate::sync::{Condvar, Mutex};

/// The tasks of one log.
#[derive(Debug, Default)]
pub struct InFlight {
    state: Mutex<State>,
    idle: Condvar,
}

#[derive(Debug, Default)]
struct State {
    running: usize,
    is_closed: bool,
}

/// Guard held by a running task.
#[derive(Debug)]
pub struct Running(Arc<InFlight>);

impl InFlight {
    /// Registers a task. Returns `None` if the log is closed.
    #[must_use]
    pub fn begin(self: &Arc<Self>) -> Option<Running> {
        let mut state = self.state.lock();
        if state.is_closed {
            return None;
        }
        state.running += 1;
        Some(Running(Arc::clone(self)))
    }

    /// Rejects new tasks.
    pub(crate) fn refuse(&self) {
        self.state.lock().is_closed = true;
    }

    /// Rejects new tasks and waits for running ones. Deadlocks if called from one of them.
    pub fn refuse_and_wait(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        while state.running > 0 {
            self.idle.wait(&mut state);
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.state.lock().running -= 1;
        self.0.idle.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;

    use super::InFlight;

    #[test]
    fn close_waits_for_running_work_and_rejects_new_work() {
        let in_flight = Arc::new(InFlight::default());
        let running = in_flight.begin().unwrap();
        let is_over = Arc::new(AtomicBool::new(false));
        let task = thread::spawn({
            let is_over = Arc::clone(&is_over);
            let in_flight = Arc::clone(&in_flight);
            move || {
                // Keep running until the close is waiting.
                while in_flight.begin().is_some() {
                    thread::yield_now();
                }
                is_over.store(true, Ordering::Release);
                drop(running);
            }
        });
        in_flight.refuse_and_wait();
        assert!(is_over.load(Ordering::Acquire));
        assert!(in_flight.begin().is_none());
        task.join().unwrap();
    }
}
