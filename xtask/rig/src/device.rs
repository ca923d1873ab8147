//! A simulated hard disk: a loop device, whose image a FUSE thread serves from memory.
//!
//! Source: `fuse(4)` and `linux/fuse.h`, protocol 7.31.
#![expect(clippy::host_endian_bytes, reason = "the kernel uses its own byte order")]

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::io::Errno;
use tempfile::TempDir;
use xtask::workspace;

use crate::volume::sync_file_system;
use crate::wire::field;

const BYTES: u64 = 16 << 30;
const SEEK: Duration = Duration::from_millis(8);
const FLUSH: Duration = Duration::from_millis(4);
/// 100 MB/s.
const NANOS_PER_BYTE: u64 = 10;
const MAX_REQUEST_BYTES: u32 = 1 << 20;

/// What the device has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub seeks: u32,
    pub flushes: u32,
    pub busy: Duration,
}

#[derive(Debug, Default)]
struct Model {
    work: Work,
    head: u64,
    /// The end of the last request. `None` while requests take no time.
    free_at: Option<Instant>,
}

/// A mounted device. Dropping it unmounts it.
#[derive(Debug)]
pub struct Device {
    model: Arc<Mutex<Model>>,
    /// The commands that undo the setup, in its order.
    undo: Vec<Command>,
    dir: TempDir,
}

impl Device {
    /// Mounts ext4 without access times, for a benchmark.
    pub fn mount() -> Result<Self> {
        Self::mount_with("ext4", "noatime")
    }

    /// Formats the device as `ext4`, `xfs` or `btrfs`, and mounts it with `mount_options`.
    pub fn mount_with(file_system: &str, mount_options: &str) -> Result<Self> {
        let [mkfs, no_discard] = match file_system {
            "ext4" => ["mkfs.ext4", "-Enodiscard,assume_storage_prezeroed=1"],
            "xfs" => ["mkfs.xfs", "-K"],
            "btrfs" => ["mkfs.btrfs", "-K"],
            _ => bail!("a simulated disk supports ext4, xfs and btrfs, not {file_system}"),
        };
        let mut it = Self { model: Arc::default(), undo: Vec::new(), dir: tempfile::tempdir()? };
        let (image, root) = (it.dir.path().join("image"), it.root());
        fs::write(&image, "").and_then(|()| fs::create_dir(&root))?;
        let [image, root] = [image, root].map(|path| path.display().to_string());
        let fuse = File::options().read(true).write(true).open("/dev/fuse");
        let (fuse, data) =
            (fuse.context("cannot open /dev/fuse")?, tempfile::tempfile_in("/dev/shm")?);
        data.set_len(BYTES)?;
        let options = "-ofd=0,rootmode=100000,user_id=0,group_id=0";
        let mut mount = command(&["mount", "-cin", "-tfuse", options, "disk", &image]);
        workspace::run(mount.stdin(fuse.try_clone()?)).context("a simulated disk needs root")?;
        it.undo.push(command(&["umount", "--lazy", &image]));
        let model = Arc::clone(&it.model);
        thread::spawn(move || serve(fuse, &data, &model));
        let attach = ["losetup", "--find", "--show", "--direct-io=on", &image];
        let device = String::from_utf8(workspace::output(&mut command(&attach))?)?;
        let device = device.trim();
        it.undo.push(command(&["losetup", "--detach", device]));
        let sectors = workspace::output(&mut command(&["blockdev", "--getra", device]))?;
        it.undo.push(command(&["blockdev", "--setra", str::from_utf8(&sectors)?.trim(), device]));
        for words in [
            ["blockdev", "--setra", "256", device],
            [mkfs, "-q", no_discard, device],
            ["mount", &format!("-o{mount_options}"), device, &root],
        ] {
            workspace::run(&mut command(&words))?;
        }
        it.undo.push(command(&["umount", &root]));
        Ok(it)
    }

    pub fn root(&self) -> PathBuf {
        self.dir.path().join("root")
    }

    pub fn sync(&self) -> Result<()> {
        sync_file_system(&self.root())
    }

    /// Runs `task` while the file system is frozen, so that every write to it waits.
    pub fn frozen<T>(&self, task: impl FnOnce() -> T) -> Result<T> {
        let root = self.root().display().to_string();
        workspace::run(&mut command(&["fsfreeze", "--freeze", &root]))?;
        let result = catch_unwind(AssertUnwindSafe(task));
        workspace::run(&mut command(&["fsfreeze", "--unfreeze", &root]))?;
        Ok(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Runs `task` while the device completes no read, write or flush.
    pub fn paused<T>(&self, task: impl FnOnce() -> T) -> T {
        // The FUSE thread needs this lock for each request.
        let _model = lock(&self.model);
        task()
    }

    /// Runs `task` while requests take their time.
    pub fn slowly<T>(&self, task: impl FnOnce() -> Result<T>) -> Result<(T, Work)> {
        *lock(&self.model) = Model { free_at: Some(Instant::now()), ..Model::default() };
        let result = task();
        let work = std::mem::take(&mut *lock(&self.model)).work;
        Ok((result?, work))
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        for error in self.undo.iter_mut().rev().filter_map(|it| workspace::run(it).err()) {
            println!("cannot remove the simulated disk: {error:#}");
        }
    }
}

impl Model {
    fn transfer(&mut self, position: u64, len: u32) {
        let time = |bytes| Duration::from_nanos(bytes * NANOS_PER_BYTE);
        // The platter turns past a short gap.
        let gap = position.checked_sub(self.head).map(time).filter(|it| *it < SEEK);
        self.work.seeks += u32::from(gap.is_none());
        self.head = position + u64::from(len);
        self.spend(gap.unwrap_or(SEEK) + time(len.into()));
    }

    fn spend(&mut self, time: Duration) {
        self.work.busy += time;
        if let Some(free_at) = &mut self.free_at {
            // The thread's own delays do not slow the device.
            *free_at += free_at.elapsed().saturating_sub(Duration::from_millis(2)) + time;
        }
    }
}

/// Answers one request at a time, until the image is unmounted.
fn serve(mut fuse: File, data: &File, model: &Mutex<Model>) -> Result<()> {
    const WITHOUT_REPLY: [u32; 3] = [2, 36, 42];
    let mut buffer = vec![0; 2 * MAX_REQUEST_BYTES as usize];
    loop {
        let len = fuse.read(&mut buffer)?;
        let (header, body) = buffer[..len].split_at(40);
        let opcode = u32::from_ne_bytes(field(header, 4)?);
        if WITHOUT_REPLY.contains(&opcode) {
            continue;
        }
        let reply = answer(opcode, body, data, &mut lock(model))?;
        let free_at = lock(model).free_at;
        thread::sleep(free_at.map_or(Duration::ZERO, |it| it - Instant::now()));
        let error = if reply.is_some() { 0 } else { -Errno::NOSYS.raw_os_error() };
        let reply = reply.unwrap_or_default();
        let len = u32::try_from(16 + reply.len())?.to_ne_bytes();
        fuse.write_all(&[&len, &error.to_ne_bytes(), &header[8..16], &reply].concat())?;
    }
}

fn answer(opcode: u32, body: &[u8], data: &File, model: &mut Model) -> Result<Option<Vec<u8>>> {
    const GETATTR: u32 = 3;
    const OPEN: u32 = 14;
    const READ: u32 = 15;
    const WRITE: u32 = 16;
    const FSYNC: u32 = 20;
    const INIT: u32 = 26;
    /// `FUSE_BIG_WRITES`, `FUSE_ASYNC_DIO` and `FUSE_MAX_PAGES`.
    const FLAGS: u32 = 1 << 5 | 1 << 15 | 1 << 22;
    /// Two 16-bit fields of 256: the background requests, and the pages of a request.
    const PAIR: u32 = 256 << 16 | 256;
    const DIRECT_IO: u32 = 1;
    let words = |it: &[u32]| it.iter().flat_map(|it| it.to_ne_bytes()).collect::<Vec<_>>();
    Ok(Some(match opcode {
        INIT => words(&[[7, 31, 0, FLAGS, PAIR, MAX_REQUEST_BYTES, 1, PAIR], [0; 8]].concat()),
        GETATTR => {
            let head = [3600, 0, 1, BYTES, 0, 0, 0, 0].map(u64::to_ne_bytes).concat();
            [head, words(&[0, 0, 0, 0o100_600, 1, 0, 0, 0, 0, 0])].concat()
        }
        OPEN => words(&[0, 0, DIRECT_IO, 0]),
        READ | WRITE => {
            let position = u64::from_ne_bytes(field(body, 8)?);
            let len = u32::from_ne_bytes(field(body, 16)?);
            model.transfer(position, len);
            if opcode == WRITE {
                data.write_all_at(&body[40..], position).map(|()| words(&[len, 0]))?
            } else {
                let mut bytes = vec![0; len as usize];
                data.read_exact_at(&mut bytes, position).map(|()| bytes)?
            }
        }
        FSYNC => {
            model.work.flushes += 1;
            model.spend(FLUSH);
            Vec::new()
        }
        _ => return Ok(None),
    }))
}

fn command(words: &[&str]) -> Command {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]);
    command
}

fn lock(model: &Mutex<Model>) -> MutexGuard<'_, Model> {
    model.lock().unwrap_or_else(PoisonError::into_inner)
}
