//! Fails the system calls of the calling thread and its descendants, with a seccomp listener.
#![expect(unsafe_code, reason = "a seccomp listener has no safe wrapper")]

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64};
use std::sync::{Arc, mpsc};
use std::{io, mem, thread};

use libc::{EAGAIN, EDQUOT, EMFILE, ENFILE, ENOMEM, ENOSPC, c_long};

/// The shortages, by error number. `ENOMEM` includes the `EAGAIN` of a thread that cannot start.
pub(crate) const SHORTAGES: [i32; 5] = [ENOSPC, EDQUOT, EMFILE, ENFILE, ENOMEM];

/// What a call can run out of, besides memory.
#[derive(Clone, Copy, PartialEq)]
enum Needs {
    Memory,
    /// Memory, if the first argument is a regular file.
    FileMemory,
    Space,
    /// Space, if the first argument is a regular file.
    FileSpace,
    Descriptor,
    /// A descriptor, and space if the third argument has `O_CREAT`.
    Open,
    /// Memory, unless the mapping is anonymous: the allocator would abort.
    Mapping,
    Thread,
}

/// The calls that can report a shortage. A failed sync is fatal, so it is not among them.
const CALLS: &[(c_long, Needs)] = &[
    (libc::SYS_openat, Needs::Open),
    (libc::SYS_epoll_create1, Needs::Descriptor),
    (libc::SYS_eventfd2, Needs::Descriptor),
    (libc::SYS_pwrite64, Needs::Space),
    (libc::SYS_pwritev2, Needs::Space),
    (libc::SYS_write, Needs::FileSpace),
    (libc::SYS_writev, Needs::FileSpace),
    (libc::SYS_fallocate, Needs::Space),
    (libc::SYS_ftruncate, Needs::Space),
    (libc::SYS_renameat2, Needs::Space),
    (libc::SYS_mkdirat, Needs::Space),
    (libc::SYS_linkat, Needs::Space),
    (libc::SYS_symlinkat, Needs::Space),
    (libc::SYS_pread64, Needs::Memory),
    (libc::SYS_preadv2, Needs::Memory),
    (libc::SYS_read, Needs::FileMemory),
    (libc::SYS_getdents64, Needs::Memory),
    (libc::SYS_statx, Needs::Memory),
    (libc::SYS_newfstatat, Needs::Memory),
    (libc::SYS_statfs, Needs::Memory),
    (libc::SYS_unlinkat, Needs::Memory),
    (libc::SYS_utimensat, Needs::Memory),
    (libc::SYS_mmap, Needs::Mapping),
    (libc::SYS_clone, Needs::Thread),
    (libc::SYS_clone3, Needs::Thread),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, Needs::Descriptor),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rename, Needs::Space),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_mkdir, Needs::Space),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_symlink, Needs::Space),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_unlink, Needs::Memory),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rmdir, Needs::Memory),
];

/// Decides the result of each call. It uses only atomics, because the calling thread may hold the
/// allocator's lock.
#[derive(Default)]
pub(crate) struct Injector {
    /// The shortage, or 0 while disarmed.
    errno: AtomicI32,
    /// The number of the first call to fail.
    first: AtomicU64,
    persists: AtomicBool,
    /// The calls since arming that could report the shortage.
    seen: AtomicU64,
}

impl Injector {
    /// Takes control of this thread's calls, and of all threads that it starts later.
    pub(crate) fn install() -> Arc<Self> {
        let injector = Arc::<Self>::default();
        let (sender, receiver) = mpsc::channel();
        // Started first, so that the filter does not apply to it.
        thread::spawn({
            let injector = Arc::clone(&injector);
            move || injector.serve(receiver.recv().unwrap())
        });
        sender.send(listen().expect("this test needs seccomp notifications (Linux 5.5)")).unwrap();
        injector
    }

    /// Fails the call with this number, and with `persists` all later ones. `EAGAIN` counts and
    /// fails only the calls that start a thread.
    pub(crate) fn arm(&self, errno: i32, first: u64, persists: bool) {
        self.seen.store(0, SeqCst);
        self.first.store(first, SeqCst);
        self.persists.store(persists, SeqCst);
        self.errno.store(errno, SeqCst);
    }

    /// Ends the shortage. Returns the number of calls that could have reported it.
    pub(crate) fn disarm(&self) -> u64 {
        self.errno.store(0, SeqCst);
        self.seen.load(SeqCst)
    }

    fn serve(&self, listener: i32) {
        loop {
            // SAFETY: the struct holds only integers, and the kernel requires it to be zeroed.
            let mut call: libc::seccomp_notif = unsafe { mem::zeroed() };
            // SAFETY: the request writes one `seccomp_notif`.
            if unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) } != 0
            {
                match io::Error::last_os_error().raw_os_error() {
                    Some(libc::EINTR) => continue,
                    // The thread has exited, possibly as the last one.
                    _ => thread::sleep(std::time::Duration::from_millis(1)),
                }
                continue;
            }
            let errno = self.verdict(&call.data);
            let proceed = u32::try_from(libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE).unwrap();
            let flags = if errno == 0 { proceed } else { 0 };
            let mut reply = libc::seccomp_notif_resp { id: call.id, val: 0, error: -errno, flags };
            // SAFETY: the request reads one `seccomp_notif_resp`.
            unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut reply) };
        }
    }

    /// Returns the error number for a call, or 0 to let it proceed.
    fn verdict(&self, call: &libc::seccomp_data) -> i32 {
        let errno = self.errno.load(SeqCst);
        let needs = CALLS.iter().find(|(number, _)| *number == c_long::from(call.nr));
        let Some(&(_, needs)) = needs.filter(|_| errno != 0) else { return 0 };
        let (is_space, is_memory) = (errno == ENOSPC || errno == EDQUOT, errno == ENOMEM);
        let can_fail = match needs {
            _ if errno == EAGAIN => needs == Needs::Thread,
            Needs::Memory | Needs::Thread => is_memory,
            Needs::FileMemory => is_memory && is_file(call.args[0]),
            Needs::Space => is_space || is_memory,
            Needs::FileSpace => (is_space || is_memory) && is_file(call.args[0]),
            Needs::Descriptor => !is_space,
            Needs::Open => !is_space || has_flag(call.args[2], libc::O_CREAT),
            Needs::Mapping => is_memory && !has_flag(call.args[3], libc::MAP_ANONYMOUS),
        };
        if !can_fail {
            return 0;
        }
        let (number, first) = (self.seen.fetch_add(1, SeqCst), self.first.load(SeqCst));
        match number == first || (number > first && self.persists.load(SeqCst)) {
            true if needs == Needs::Thread => EAGAIN,
            true => errno,
            false => 0,
        }
    }
}

fn has_flag(argument: u64, flag: i32) -> bool {
    argument & u64::from(flag.cast_unsigned()) != 0
}

/// Returns whether a descriptor is a regular file other than the test's output.
fn is_file(descriptor: u64) -> bool {
    // SAFETY: the struct holds only integers.
    let mut stat: libc::stat = unsafe { mem::zeroed() };
    let descriptor = i32::try_from(descriptor).unwrap_or(-1);
    // SAFETY: the call writes one `stat`.
    let is_open = unsafe { libc::fstat(descriptor, &raw mut stat) } == 0;
    descriptor > 2 && is_open && stat.st_mode & libc::S_IFMT == libc::S_IFREG
}

/// Installs a filter that reports [`CALLS`] to the returned descriptor.
fn listen() -> io::Result<i32> {
    let calls: Vec<_> = CALLS.iter().map(|(number, _)| *number).collect();
    let (action, flags) = (libc::SECCOMP_RET_USER_NOTIF, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER);
    testkit::seccomp::install(&calls, action, flags)
}
