//! Tries a system call in a child process, which a seccomp filter may kill.

use crate::seccomp::OptionalCall;

const ZERO: libc::c_ulong = 0;

/// Returns whether a child process returns from the call.
pub(crate) fn child_survives(call: OptionalCall) -> bool {
    let number = match call {
        OptionalCall::Mincore => Some(libc::SYS_mincore),
        OptionalCall::Cachestat => super::CACHESTAT,
    };
    let Some(number) = number else { return false };
    // SAFETY: the child only makes system calls, so it needs no lock that another thread holds.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: the request takes an integer. It prevents a core dump of this child.
        unsafe { libc::prctl(libc::PR_SET_DUMPABLE, ZERO) };
        // SAFETY: both calls have no effect if all their arguments are zero.
        unsafe { libc::syscall(number, ZERO, ZERO, ZERO, ZERO) };
        // SAFETY: `_exit` runs none of the parent's exit handlers.
        unsafe { libc::_exit(0) };
    }
    let mut status = 0;
    // SAFETY: `status` is valid for a write.
    child > 0 && unsafe { libc::waitpid(child, &raw mut status, 0) } == child && status == 0
}
