//! Installs seccomp filters on the calling thread and its descendants.

/// The number of `cachestat`, which `libc` does not name on every architecture.
const CACHESTAT: libc::c_long = 451;

/// Kills the process at `mincore` and `cachestat`, as systemd's `@system-service` filter does.
pub fn forbid_cache_queries() {
    install(&[libc::SYS_mincore, CACHESTAT], libc::SECCOMP_RET_KILL_PROCESS, 0).unwrap();
}

/// Answers `calls` with `action`, and allows all others. Returns the result of `seccomp`.
///
/// # Errors
///
/// Returns the error from `seccomp`.
pub fn install(calls: &[libc::c_long], action: u32, flags: libc::c_ulong) -> std::io::Result<i32> {
    let step = |code: u32, k: u32, jf: u8| libc::sock_filter {
        code: code.try_into().unwrap(),
        jt: 0,
        jf,
        k,
    };
    // The call's number is the first field of `seccomp_data`.
    let mut program = vec![step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for &number in calls {
        program.push(step(libc::BPF_JMP | libc::BPF_JEQ, number.try_into().unwrap(), 1));
        program.push(step(libc::BPF_RET, action, 0));
    }
    program.push(step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
    let filter =
        libc::sock_fprog { len: program.len().try_into().unwrap(), filter: program.as_mut_ptr() };
    // SAFETY: the call takes only integers. It lets an unprivileged thread install a filter.
    unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) };
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: `filter` points to `program`, which outlives the call.
    match unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const filter) } {
        ..0 => Err(std::io::Error::last_os_error()),
        result => Ok(result.try_into().unwrap()),
    }
}
