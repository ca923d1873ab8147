//! Makes a traced workload issue the same system calls in every run.

use std::process::Command;

/// How the order of a workload's system calls is decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Schedule {
    /// By the kernel's scheduler and by random hash keys, as in production.
    Random,
    /// By the seed alone. Thread creation fails, so the log manager works on the caller's thread,
    /// and `getrandom` leaves the 16 bytes of the hash keys zero.
    Fixed,
}

impl Schedule {
    /// Adds the `strace` options that trace the comma-separated `calls` under this schedule.
    pub(crate) fn trace<'a>(self, strace: &'a mut Command, calls: &str) -> &'a mut Command {
        match self {
            Self::Random => strace.arg(format!("--trace={calls}")),
            Self::Fixed => strace
                .arg(format!("--trace={calls},clone,clone3,getrandom"))
                .args(["--inject=clone,clone3:error=EAGAIN", "--inject=getrandom:retval=16"]),
        }
    }
}
