//! Installs seccomp filters on the calling thread and its descendants.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use libc::{SECCOMP_RET_ALLOW, SECCOMP_RET_KILL_PROCESS, c_long, sock_filter};

/// The number of `cachestat`, which `libc` does not name on every architecture.
const CACHESTAT: c_long = 451;

/// The unprivileged calls that `@system-service` omits in systemd 252. A sandbox also kills at
/// every call that is newer than that release.
const NOT_FOR_SERVICES: &[c_long] = &[
    libc::SYS_adjtimex,
    libc::SYS_bpf,
    libc::SYS_clock_adjtime,
    libc::SYS_fanotify_init,
    libc::SYS_landlock_create_ruleset,
    libc::SYS_memfd_secret,
    libc::SYS_mincore,
    libc::SYS_open_tree,
    libc::SYS_perf_event_open,
    libc::SYS_pidfd_getfd,
    libc::SYS_pkey_alloc,
    libc::SYS_pkey_mprotect,
    libc::SYS_ptrace,
    libc::SYS_quotactl,
    libc::SYS_quotactl_fd,
    libc::SYS_seccomp,
    libc::SYS_syslog,
];

const FORKS: &[c_long] = &[
    #[cfg(target_arch = "x86_64")]
    libc::SYS_fork,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_vfork,
];

/// Kills the process at `mincore` and `cachestat`, as systemd's `@system-service` filter does.
pub fn forbid_cache_queries() {
    install(&[libc::SYS_mincore, CACHESTAT], SECCOMP_RET_KILL_PROCESS, 0).unwrap();
}

/// Makes a program die if it starts a process, or makes a call outside `@system-service`.
pub fn sandbox(command: &mut Command) -> &mut Command {
    let calls = [NOT_FOR_SERVICES, FORKS].concat();
    let mut program = answering(&calls, SECCOMP_RET_KILL_PROCESS);
    // A filter cannot read the flags of `clone3`. Without that call, libc uses `clone`.
    let missing = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.unsigned_abs();
    program.extend(answering(&[libc::SYS_clone3], missing));
    program.extend([
        jump(libc::BPF_JGE, CACHESTAT, (3, 0)),
        jump(libc::BPF_JEQ, libc::SYS_clone, (0, 3)),
        load(std::mem::offset_of!(libc::seccomp_data, args)),
        jump(libc::BPF_JSET, libc::CLONE_THREAD.into(), (1, 0)),
        step(libc::BPF_RET, SECCOMP_RET_KILL_PROCESS),
        step(libc::BPF_RET, SECCOMP_RET_ALLOW),
    ]);
    // SAFETY: the closure only makes system calls, and allocates nothing.
    unsafe { command.pre_exec(move || apply(&mut program, 0).map(drop)) }
}

/// Answers `calls` with `action`, and allows all others. Returns the result of `seccomp`.
///
/// # Errors
///
/// Returns the error from `seccomp`.
pub fn install(calls: &[c_long], action: u32, flags: libc::c_ulong) -> io::Result<i32> {
    let mut program = answering(calls, action);
    program.push(step(libc::BPF_RET, SECCOMP_RET_ALLOW));
    apply(&mut program, flags)
}

fn answering(calls: &[c_long], action: u32) -> Vec<sock_filter> {
    let answer = |&call| [jump(libc::BPF_JEQ, call, (0, 1)), step(libc::BPF_RET, action)];
    let number = load(std::mem::offset_of!(libc::seccomp_data, nr));
    std::iter::once(number).chain(calls.iter().flat_map(answer)).collect()
}

fn load(position: usize) -> sock_filter {
    step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, position.try_into().unwrap())
}

/// Skips `jt` steps if the comparison holds, and otherwise `jf`.
fn jump(comparison: u32, value: c_long, (jt, jf): (u8, u8)) -> sock_filter {
    sock_filter { jt, jf, ..step(libc::BPF_JMP | comparison, value.try_into().unwrap()) }
}

fn step(code: u32, k: u32) -> sock_filter {
    sock_filter { code: code.try_into().unwrap(), jt: 0, jf: 0, k }
}

fn apply(program: &mut [sock_filter], flags: libc::c_ulong) -> io::Result<i32> {
    let filter =
        libc::sock_fprog { len: program.len().try_into().unwrap(), filter: program.as_mut_ptr() };
    // SAFETY: the call takes only integers. It lets an unprivileged thread install a filter.
    unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) };
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: `filter` points to `program`, which outlives the call.
    match unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const filter) } {
        ..0 => Err(io::Error::last_os_error()),
        result => Ok(result.try_into().unwrap()),
    }
}

#[test]
fn a_sandbox_kills_at_a_fork() {
    use std::os::unix::process::ExitStatusExt;

    let run = |script| sandbox(Command::new("sh").args(["-c", script])).status().unwrap();
    assert!(run("exit 0").success());
    assert_eq!(run("ulimit -c 0; true & wait").signal(), Some(libc::SIGSYS));
}
