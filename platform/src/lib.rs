#![doc = include_str!("../README.md")]
#![deny(unsafe_code)]
#![cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "a fallback that does nothing ignores its arguments")
)]

pub mod blocking;
pub mod cache;
pub mod file;
mod file_system;
pub mod lock;
pub mod mount;
pub mod process;
pub mod reclaim;
pub mod seccomp;
pub mod shortage;
pub mod socket;
pub mod sync;
#[expect(unsafe_code, reason = "system calls that have no safe wrapper in rustix")]
mod sys;
pub mod tls;
pub mod writeback;

use std::sync::LazyLock;

pub use shortage::Shortage;

/// Returns whether the fallbacks are in use: on systems other than Linux, or if
/// `ALLUVIUM_PORTABLE=1` was set at the first call.
#[must_use]
pub fn is_portable() -> bool {
    static FORCED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("ALLUVIUM_PORTABLE").is_some_and(|value| value == "1"));
    !cfg!(target_os = "linux") || *FORCED
}

/// Returns the value of the block from the enclosing function, unless the fallbacks are in use.
macro_rules! return_on_linux {
    ($native:expr) => {
        #[cfg(target_os = "linux")]
        if !$crate::is_portable() {
            return $native;
        }
    };
}
use return_on_linux;
