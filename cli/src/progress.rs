//! A progress bar on standard error for work that takes longer than a second.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

/// Work shorter than this shows no bar.
const INITIAL_DELAY: Duration = Duration::from_secs(1);

/// A thread-safe byte counter. The bar is hidden unless standard error is a terminal.
#[derive(Debug)]
pub(crate) struct Progress {
    total: u64,
    done: AtomicU64,
    started: Instant,
    bar: OnceLock<ProgressBar>,
}

impl Progress {
    /// Creates a counter for `total` bytes.
    pub(crate) fn new(total: u64) -> Self {
        let (started, bar) = (Instant::now(), OnceLock::new());
        Self { total, done: AtomicU64::new(0), started, bar }
    }

    /// Counts bytes as read.
    pub(crate) fn add(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts bytes and redraws the bar.
    pub(crate) fn advance(&self, bytes: u64) {
        self.add(bytes);
        self.draw();
    }

    /// Draws the bar once the initial delay has passed.
    pub(crate) fn draw(&self) {
        if self.started.elapsed() < INITIAL_DELAY {
            return;
        }
        let bar = self.bar.get_or_init(|| ProgressBar::new(self.total).with_style(style()));
        bar.set_position(self.done.load(Ordering::Relaxed).min(self.total));
    }

    /// Hides the bar while `print` runs.
    pub(crate) fn suspend<R>(&self, print: impl FnOnce() -> R) -> R {
        match self.bar.get() {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    /// Removes the bar.
    pub(crate) fn finish(&self) {
        if let Some(bar) = self.bar.get() {
            bar.finish_and_clear();
        }
    }

    /// Replaces both counts and redraws the bar.
    pub(crate) fn set(&mut self, done: u64, total: u64) {
        (self.done, self.total) = (done.into(), total);
        self.draw();
    }
}

fn style() -> ProgressStyle {
    const TEMPLATE: &str =
        "{bar:40} {binary_bytes} of {binary_total_bytes}, {binary_bytes_per_sec}, {eta} left";
    ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_bad| ProgressStyle::default_bar())
}
