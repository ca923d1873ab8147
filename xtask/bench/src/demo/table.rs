//! The demo's results table.

use std::time::Duration;

/// One row per step.
#[derive(Debug, Default)]
pub(super) struct Table {
    lines: Vec<String>,
}

impl Table {
    /// Adds a row with a count, duration and rate.
    pub(super) fn timed(&mut self, what: &str, unit: &str, count: u64, time: Duration) {
        #[expect(clippy::cast_precision_loss, reason = "only used for display")]
        let rate = count as f64 / time.as_secs_f64();
        let shown = if unit == "bytes" {
            format!("{:.0} MiB/s", rate / f64::from(1 << 20))
        } else {
            format!("{rate:.0} {unit}/s")
        };
        let seconds = time.as_secs_f64();
        self.lines.push(format!("{what:<44} {count:>12} {unit:<9} {seconds:>7.3} s  {shown:>20}"));
    }

    /// Adds a row with only a count.
    pub(super) fn fact(&mut self, what: &str, count: u64, unit: &str) {
        self.lines.push(format!("{what:<44} {count:>12} {unit}"));
    }

    /// Formats the table.
    pub(super) fn text(&self) -> String {
        self.lines.join("\n")
    }
}
