//! Installs seccomp filters on the calling thread and its descendants.
#![expect(unsafe_code, reason = "`pre_exec` and a seccomp listener have no safe wrapper")]

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::Command;

use libc::{SECCOMP_RET_KILL_PROCESS, c_long};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

/// The number of `cachestat`, which `libc` does not name on every architecture.
const CACHESTAT: c_long = 451;

/// The calls that are newer than systemd 252, with room for future ones. A filter cannot match a
/// range, so each is a rule.
const NEWER_CALLS: Range<c_long> = CACHESTAT..600;

/// The unprivileged calls that `@system-service` omits in systemd 252.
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
    // A filter cannot read the flags of `clone3`. Without that call, libc uses `clone`.
    let missing = SeccompAction::Errno(libc::ENOSYS.unsigned_abs());
    let without_clone3 = compile(always(&[libc::SYS_clone3]), missing);

    let newer: Vec<_> = NEWER_CALLS.collect();
    let mut fatal = always(&[NOT_FOR_SERVICES, FORKS, &newer].concat());
    let thread_flag = SeccompCmpOp::MaskedEq(libc::CLONE_THREAD.unsigned_abs().into());
    let is_process = SeccompCondition::new(0, SeccompCmpArgLen::Dword, thread_flag, 0).unwrap();
    fatal.insert(libc::SYS_clone, vec![SeccompRule::new(vec![is_process]).unwrap()]);
    // This filter is the last, because it forbids `seccomp` itself.
    let filters = [without_clone3, compile(fatal, SeccompAction::KillProcess)];
    let install = move || {
        let installed = filters.iter().try_for_each(|it| seccompiler::apply_filter(it));
        installed.map_err(|_needs_allocation| io::Error::last_os_error())
    };
    // SAFETY: the closure only makes system calls, and allocates nothing.
    unsafe { command.pre_exec(install) }
}

/// Answers `calls` with `action`, and allows all others. Returns the result of `seccomp`.
///
/// # Errors
///
/// Returns the error from `seccomp`.
pub fn install(calls: &[c_long], action: u32, flags: libc::c_ulong) -> io::Result<i32> {
    // A listener needs `SECCOMP_RET_USER_NOTIF` and a flag, and seccompiler supports neither.
    let mut program = compile(always(calls), SeccompAction::Trap);
    for step in program.iter_mut().filter(|it| it.k == libc::SECCOMP_RET_TRAP) {
        step.k = action;
    }
    let len = program.len().try_into().unwrap();
    let filter = libc::sock_fprog { len, filter: program.as_mut_ptr().cast() };
    // SAFETY: the call takes only integers. It lets an unprivileged thread install a filter.
    unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) };
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: `filter` points to `program`, which has the kernel's layout and outlives the call.
    match unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const filter) } {
        ..0 => Err(io::Error::last_os_error()),
        result => Ok(result.try_into().unwrap()),
    }
}

type Rules = BTreeMap<c_long, Vec<SeccompRule>>;

/// Returns rules that match `calls` with any arguments.
fn always(calls: &[c_long]) -> Rules {
    calls.iter().map(|&call| (call, Vec::new())).collect()
}

/// Returns a filter that answers `rules` with `action`, and allows all other calls.
fn compile(rules: Rules, action: SeccompAction) -> BpfProgram {
    let architecture = std::env::consts::ARCH.try_into().unwrap();
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, action, architecture).unwrap();
    filter.try_into().unwrap()
}

#[test]
fn a_sandbox_kills_at_a_fork() {
    use std::os::unix::process::ExitStatusExt;

    let run = |script| sandbox(Command::new("sh").args(["-c", script])).status().unwrap();
    assert!(run("exit 0").success());
    assert_eq!(run("ulimit -c 0; true & wait").signal(), Some(libc::SIGSYS));
}
