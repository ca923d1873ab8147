//! Selects a deliberately injected bug that `cargo xtask crash --mutants` must detect.
//!
//! Compiled only under `--cfg alluvium_mutant`.

use std::env;
use std::sync::OnceLock;

/// Returns whether the named mutant is enabled in this process.
#[must_use]
pub fn is(name: &str) -> bool {
    static CHOSEN: OnceLock<Option<String>> = OnceLock::new();
    CHOSEN.get_or_init(|| env::var("ALLUVIUM_MUTANT").ok()).as_deref() == Some(name)
}
