//! A progress bar on standard error for work that takes longer than a second.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::{BinaryBytes, HumanDuration, ProgressBar, ProgressStyle};

/// Work shorter than this shows no bar.
const INITIAL_DELAY: Duration = Duration::from_secs(1);

/// A thread-safe byte counter. The bar is hidden unless standard error is a terminal.
#[derive(Debug)]
pub(crate) struct Progress {
    total: u64,
    done: AtomicU64,
    /// The part of `total` that needed no work.
    skipped: AtomicU64,
    started: Instant,
    bar: OnceLock<ProgressBar>,
}

impl Progress {
    /// Creates a counter for `total` bytes.
    pub(crate) fn new(total: u64) -> Self {
        let (started, bar) = (Instant::now(), OnceLock::new());
        Self { total, done: AtomicU64::new(0), skipped: AtomicU64::new(0), started, bar }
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

    /// Removes bytes from the total, so that they do not raise the rate.
    pub(crate) fn skip(&self, bytes: u64) {
        self.skipped.fetch_add(bytes, Ordering::Relaxed);
        self.draw();
    }

    /// Draws the bar once the initial delay has passed.
    pub(crate) fn draw(&self) {
        if self.started.elapsed() < INITIAL_DELAY {
            return;
        }
        let bar = self.bar.get_or_init(|| ProgressBar::new(self.total).with_style(style()));
        let total = self.total.saturating_sub(self.skipped.load(Ordering::Relaxed));
        let done = self.done.load(Ordering::Relaxed).min(total);
        bar.set_message(describe(done, total, self.started.elapsed()));
        bar.update(|state| {
            state.set_len(total);
            state.set_pos(done);
        });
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

/// Returns the counts and the mean rate. The bar's own estimate would omit the initial delay.
fn describe(done: u64, total: u64, elapsed: Duration) -> String {
    let rate =
        u64::try_from(u128::from(done) * 1000 / elapsed.as_millis().max(1)).unwrap_or(u64::MAX);
    let left = (total - done).checked_div(rate).map(|it| HumanDuration(Duration::from_secs(it)));
    let left = left.map(|it| format!(", {it:#} left")).unwrap_or_default();
    format!("{} of {}, {}/s{left}", BinaryBytes(done), BinaryBytes(total), BinaryBytes(rate))
}

fn style() -> ProgressStyle {
    ProgressStyle::with_template("{bar:25} {msg}")
        .unwrap_or_else(|_bad| ProgressStyle::default_bar())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_frame_shows_the_rate_of_the_bytes_that_were_read() {
        let started = Instant::now().checked_sub(Duration::from_secs(1_000_000)).unwrap();
        let progress = Progress { started, ..Progress::new(1 << 40) };
        progress.add(20_900_000);
        progress.skip(1 << 39);
        let text = progress.bar.get().unwrap().message();
        assert!(text.contains("of 512.00 GiB, 20 B/s"), "{text}");
    }
}
