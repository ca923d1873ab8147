//! Keeps a seccomp filter from killing the process for a system call that is only an optimization.
//!
//! systemd's `@system-service` set omits `mincore` and `cachestat`, and kills their caller by
//! default. Container runtimes also install a filter, but allow them. A process cannot read its own
//! filter, so a short-lived child makes the first call.

use std::mem::MaybeUninit;
use std::sync::OnceLock;
use std::{io, ptr};

use libc::{c_int, c_long, c_ulong, c_void};

/// A system call that has no effect if all its arguments are zero.
pub(super) struct OptionalCall {
    number: c_long,
    is_survivable: OnceLock<bool>,
}

impl OptionalCall {
    pub(super) const fn new(number: c_long) -> Self {
        Self { number, is_survivable: OnceLock::new() }
    }

    /// Returns the call's number, or `Unsupported` if making the call may be fatal.
    pub(super) fn permitted(&self) -> io::Result<c_long> {
        // Not cached, because a program can install its filter at any time.
        // SAFETY: this request has no arguments and changes nothing.
        let is_filtered = unsafe { libc::prctl(libc::PR_GET_SECCOMP) } > 0;
        // The fallbacks start no child, for the filters that forbid that too.
        let probe =
            || !crate::is_portable() && with_signals_blocked(|| child_survives(self.number));
        if is_filtered && !*self.is_survivable.get_or_init(probe) {
            let reason = "a seccomp filter forbids page cache queries; allow `mincore`";
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        Ok(self.number)
    }
}

/// Returns whether a child process returns from the system call.
fn child_survives(mut number: c_long) -> bool {
    let mut stack = vec![0_u128; 4096];
    let top = stack.as_mut_ptr_range().end.cast();
    // A copy of the descriptor table would hold file locks after their owner has closed them.
    // Without an exit signal, the child is invisible to the program's own `wait` calls.
    // SAFETY: the child has its own copy of the memory, including the aligned stack and `number`.
    // It only makes system calls, so it needs no lock that another thread holds.
    let child = unsafe { libc::clone(make_call, top, libc::CLONE_FILES, (&raw mut number).cast()) };
    let mut status = 0;
    // SAFETY: `status` is valid for a write.
    child > 0
        && unsafe { libc::waitpid(child, &raw mut status, libc::__WALL) } == child
        && status == 0
}

extern "C" fn make_call(number: *mut c_void) -> c_int {
    const ZERO: c_ulong = 0;
    // SAFETY: `child_survives` passes a pointer to a live `c_long`.
    let number = unsafe { *number.cast::<c_long>() };
    // SAFETY: the request takes an integer. It prevents a core dump of this child.
    unsafe { libc::prctl(libc::PR_SET_DUMPABLE, ZERO) };
    // SAFETY: an `OptionalCall` has no effect with these arguments.
    unsafe { libc::syscall(number, ZERO, ZERO, ZERO, ZERO) };
    0
}

/// Runs `work` with all signals blocked. A child inherits the mask, so no handler runs in it.
fn with_signals_blocked<T>(work: impl FnOnce() -> T) -> T {
    let [mut all, mut before] = [MaybeUninit::<libc::sigset_t>::zeroed(); 2];
    // SAFETY: `all` is valid for a write.
    unsafe { libc::sigfillset(all.as_mut_ptr()) };
    // SAFETY: both sets are initialized.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr()) };
    let result = work();
    // SAFETY: `before` is initialized, and the old mask is optional.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut()) };
    result
}
