//! Repairs to the setup of the last release's tests. Empty the list after each release.
//!
//! A patch changes no assertion, so unlike a test in `CORRECTED`, the test must still pass.

use xtask::patch::Patch;

pub(super) const fn all() -> Vec<Patch> {
    Vec::new()
}
