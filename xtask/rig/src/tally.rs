//! Counts checks, reports failures and prints a summary.

use anyhow::{Result, bail};

/// The check counts of one run.
#[derive(Debug, Default)]
pub struct Tally {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Tally {
    /// Counts one check, and prints it immediately if it failed.
    pub fn check(&mut self, name: &str, result: Result<()>) {
        match result {
            Ok(()) => self.passed += 1,
            Err(error) => {
                self.failed += 1;
                println!("FAILED {name}: {error:#}");
            }
        }
    }

    /// Counts a skipped check and prints the reason.
    pub fn skip(&mut self, name: &str, reason: &str) {
        self.skipped += 1;
        println!("skipped {name}: {reason}");
    }

    /// Returns the number of checks that passed or failed.
    pub const fn checks(&self) -> usize {
        self.passed + self.failed
    }

    /// Returns the number of checks that passed.
    pub const fn passed(&self) -> usize {
        self.passed
    }

    /// Adds the counts of a concurrent run.
    #[must_use]
    pub const fn merge(mut self, other: &Self) -> Self {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
        self
    }

    /// Prints `N passed, M failed`. Fails if a check failed or none ran.
    pub fn finish(self) -> Result<()> {
        let Self { passed, failed, skipped } = self;
        let tail = if skipped > 0 { format!(", {skipped} skipped") } else { String::new() };
        println!("{passed} passed, {failed} failed{tail}");
        if failed > 0 {
            bail!("{failed} of {} checks failed", passed + failed);
        }
        if passed == 0 {
            bail!("nothing was checked");
        }
        Ok(())
    }
}

/// Compares two texts and reports the first differing line.
pub fn same_text(ours: &[u8], theirs: &[u8]) -> Result<()> {
    if ours == theirs {
        return Ok(());
    }
    let mut ours = ours.split(|&byte| byte == b'\n');
    let mut theirs = theirs.split(|&byte| byte == b'\n');
    for number in 1.. {
        let (our, their) = (ours.next(), theirs.next());
        if our != their {
            bail!("line {number}: got {}, expected {}", shown(our, their), shown(their, our));
        }
        if our.is_none() {
            break;
        }
    }
    bail!("texts differ")
}

/// Compares two byte strings and reports the first differing position.
pub fn same_bytes(ours: &[u8], theirs: &[u8]) -> Result<()> {
    if ours == theirs {
        return Ok(());
    }
    let at = ours.iter().zip(theirs).take_while(|(our, their)| our == their).count();
    bail!("differs from byte {at}; ours {} bytes, Kafka's {}", ours.len(), theirs.len())
}

/// Returns the part of a line around the first difference.
fn shown(line: Option<&[u8]>, other: Option<&[u8]>) -> String {
    let Some(line) = line else { return "ends".to_owned() };
    let other = other.unwrap_or_default();
    let same = line.iter().zip(other).take_while(|(left, right)| left == right).count();
    let from = same.saturating_sub(40);
    let until = line.len().min(same + 60);
    let head = if from > 0 { "…" } else { "" };
    format!("{head}`{}`", String::from_utf8_lossy(&line[from..until]))
}
