//! Keeps a seccomp filter from killing the process for a system call that is only an optimization.
//!
//! A process cannot read its own filter. Under any filter, the Alluvium crates therefore make only
//! the calls in systemd's `@system-service` set, unless the host allows an [`OptionalCall`].
//!
//! ```
//! use alluvium_platform::seccomp::{self, OptionalCall};
//!
//! // This program knows that its filter does not kill at these calls.
//! seccomp::allow_cache_queries();
//! assert!(OptionalCall::Mincore.is_allowed());
//! ```

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::{env, io};

use crate::sys;

/// The environment variable that lists allowed calls by name, such as `mincore,cachestat`.
const ALLOWED_CALLS: &str = "ALLUVIUM_ALLOWED_CALLS";

/// A bit for each allowed call.
static ALLOWED: LazyLock<AtomicU8> =
    LazyLock::new(|| listed_in(&env::var(ALLOWED_CALLS).unwrap_or_default()).into());

/// A system call that `@system-service` omits, in at least some versions of systemd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OptionalCall {
    /// `mincore`, which locates cached pages.
    Mincore,
    /// `cachestat`, which counts cached pages.
    Cachestat,
}

impl OptionalCall {
    const ALL: &[Self] = &[Self::Mincore, Self::Cachestat];

    /// Declares that no filter of this process kills at the call. A filter may still fail it.
    ///
    /// Listing the call in `ALLUVIUM_ALLOWED_CALLS` has the same effect.
    pub fn allow(self) {
        ALLOWED.fetch_or(self.bit(), Ordering::Relaxed);
    }

    /// Returns whether the host has allowed the call, or the calling thread has no filter.
    #[must_use]
    pub fn is_allowed(self) -> bool {
        // A program can install its filter at any time, so that part is not cached.
        ALLOWED.load(Ordering::Relaxed) & self.bit() != 0 || !sys::is_filtered()
    }

    /// Fails with `Unsupported` if making the call may be fatal.
    pub(crate) fn check(self) -> io::Result<()> {
        if self.is_allowed() {
            return Ok(());
        }
        let name = self.name();
        let reason = format!(
            "a seccomp filter may forbid `{name}`; allow it there, and list it in {ALLOWED_CALLS}"
        );
        Err(io::Error::new(io::ErrorKind::Unsupported, reason))
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Mincore => "mincore",
            Self::Cachestat => "cachestat",
        }
    }

    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// [Allows](OptionalCall::allow) `mincore` and `cachestat`.
pub fn allow_cache_queries() {
    OptionalCall::Mincore.allow();
    OptionalCall::Cachestat.allow();
}

/// Forks a child for each optional call, and allows the calls that the children survive.
///
/// This is for the start of `main`, while the process is small and has all its filters. No library
/// calls it. It starts no child without a filter, with the [fallbacks](crate::is_portable), or if
/// `ALLUVIUM_ALLOWED_CALLS` is set, even to nothing.
#[cfg(feature = "probe")]
pub fn probe() {
    #[cfg(target_os = "linux")]
    if !crate::is_portable() && env::var_os(ALLOWED_CALLS).is_none() {
        let undecided = OptionalCall::ALL.iter().copied().filter(|call| !call.is_allowed());
        undecided.filter(|call| sys::probe::child_survives(*call)).for_each(OptionalCall::allow);
    }
}

/// Returns the bits of the calls that `list` names.
fn listed_in(list: &str) -> u8 {
    let words = || list.split(|it: char| !it.is_ascii_alphanumeric());
    let is_listed = |call: &&OptionalCall| words().any(|it| it.eq_ignore_ascii_case(call.name()));
    OptionalCall::ALL.iter().filter(is_listed).map(|call| call.bit()).sum()
}

#[test]
fn a_list_may_have_any_separator_and_case() {
    let lists =
        ["", "none", "mincore", "\"Cachestat\"", "mincore cachestat", "cachestat, mincore\r"];
    assert_eq!(lists.map(listed_in), [0, 0, 1, 2, 3, 3]);
}
