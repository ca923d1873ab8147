//! A file system on a loop device, and the shutdown that simulates a power cut.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use rustix::fs::{major, minor};
use xtask::workspace;
use xtask_rig::wait::within;

/// The size of the sparse image.
const IMAGE_BYTES: u64 = 2 << 30;

/// How long the store's threads may keep files open after the store is dropped.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(20);

/// A formatted image file and its mount point.
#[derive(Debug)]
pub(super) struct Disk {
    image: PathBuf,
    mount_point: PathBuf,
}

impl Disk {
    /// Empties `dir` and creates an image in it. Fails outside a private mount namespace.
    pub(super) fn format(dir: &Path, file_system: &str) -> Result<Self> {
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt"));
        let is_private = namespace("self")? != namespace(&parent_id().to_string())?;
        ensure!(is_private, "the mount namespace is shared; run without `--in-namespace`");
        workspace::empty_dir(dir)?;
        let dir = dir.canonicalize()?;
        let disk = Self { image: dir.join("image"), mount_point: dir.join("mount") };
        fs::create_dir(&disk.mount_point)?;
        File::create_new(&disk.image)?.set_len(IMAGE_BYTES)?;
        let mut mkfs = workspace::command(format!("mkfs.{file_system}"));
        workspace::run(mkfs.arg("-q").arg(&disk.image))?;
        Ok(disk)
    }

    pub(super) fn image(&self) -> &Path {
        &self.image
    }

    /// Mounts the image, which replays its journal, runs `body` and unmounts it again.
    ///
    /// The loop device is detached by the unmount.
    pub(super) fn mounted<T>(&self, body: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        let mut mount = workspace::command("mount");
        workspace::run(mount.args(["-o", "loop"]).arg(&self.image).arg(&self.mount_point))?;
        let result = Probe::create(&self.mount_point).and_then(|()| body(&self.mount_point));
        let unmounted = self.unmount();
        result.and_then(|value| unmounted.map(|()| value))
    }

    /// Shuts the mounted file system down, discarding its dirty pages and its unwritten journal.
    pub(super) fn cut_power(&self) -> Result<()> {
        let probe = Probe::open(&self.mount_point)?;
        // `xfs_io` gets the descriptor that was checked, so it cannot reach another file system.
        let target = probe.0.try_clone()?;
        ensure_backed_by(&target, &self.image)?;
        // Without `-f`, the ioctl has the flag `NOLOGFLUSH`. ext4 implements the same ioctl.
        let mut xfs_io = workspace::command("xfs_io");
        xfs_io.args(["-x", "-r", "-c", "shutdown", "/proc/self/fd/0"]).stdin(target);
        workspace::run(&mut xfs_io)?;
        ensure!(!probe.has_power(), "the file system still works after the shutdown");
        Ok(())
    }

    fn unmount(&self) -> Result<()> {
        within(UNMOUNT_TIMEOUT, "the unmount", || {
            let output = workspace::command("umount").arg(&self.mount_point).output()?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
            Ok(())
        })
    }
}

/// A file of one byte on a mounted [`Disk`]. Both file systems fail every read after a shutdown.
#[derive(Debug)]
pub(super) struct Probe(File);

impl Probe {
    const FILE_NAME: &str = "probe";

    fn create(mount_point: &Path) -> Result<()> {
        Ok(fs::write(mount_point.join(Self::FILE_NAME), "1")?)
    }

    pub(super) fn open(mount_point: &Path) -> Result<Self> {
        let file = File::open(mount_point.join(Self::FILE_NAME));
        let probe = Self(file.context("cannot open the probe file")?);
        ensure!(probe.has_power(), "cannot read the probe file");
        Ok(probe)
    }

    /// Returns whether the power is still on.
    ///
    /// A result counts only if this returns true afterwards. A real power cut would have stopped
    /// the process before it could act on a later result.
    pub(super) fn has_power(&self) -> bool {
        self.0.read_exact_at(&mut [0], 0).is_ok()
    }
}

/// Fails unless `file` is on a loop device whose backing file is `image`.
fn ensure_backed_by(file: &File, image: &Path) -> Result<()> {
    let device = rustix::fs::fstat(file)?.st_dev;
    let device = format!("{}:{}", major(device), minor(device));
    let backing = fs::read_to_string(format!("/sys/dev/block/{device}/loop/backing_file"));
    let is_ours = backing.is_ok_and(|path| Path::new(path.trim_end_matches('\n')) == image);
    ensure!(is_ours, "refusing to shut down device {device}: it is not {}", image.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_outside_the_image_fails_the_device_check() {
        let image = tempfile::NamedTempFile::new().unwrap();
        let error = ensure_backed_by(image.as_file(), image.path()).unwrap_err();
        assert!(error.to_string().starts_with("refusing to shut down"), "{error}");
    }
}
