//! A forked child, as a worker pool or a slow `pre_exec` has one.
#![expect(unsafe_code, reason = "`fork` has no safe wrapper")]

/// A child that holds copies of this process's descriptors and mappings until it is dropped.
#[derive(Debug)]
pub struct Fork(libc::pid_t);

impl Fork {
    /// Starts a child that sleeps, for at most ten minutes.
    pub fn sleeping() -> Self {
        // SAFETY: the child makes only async-signal-safe calls.
        let child = unsafe { libc::fork() };
        if child == 0 {
            std::thread::sleep(std::time::Duration::from_mins(10));
            // SAFETY: `_exit` runs none of the parent's exit handlers.
            unsafe { libc::_exit(0) };
        }
        assert!(child > 0, "{}", std::io::Error::last_os_error());
        Self(child)
    }
}

impl Drop for Fork {
    fn drop(&mut self) {
        // SAFETY: the child has not been reaped, so the pid is still its own.
        unsafe { libc::kill(self.0, libc::SIGKILL) };
        // SAFETY: the status is optional.
        unsafe { libc::waitpid(self.0, std::ptr::null_mut(), 0) };
    }
}
