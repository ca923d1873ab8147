//! A new XFS file system on a loop device, whose image is on the real disk.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use fs_err as fs;
use tempfile::TempDir;
use xtask::workspace::{self, command};

/// The size of the image, which is sparse.
const BYTES: u64 = 10 << 30;

/// A mounted volume. Dropping it unmounts it and deletes the image.
#[derive(Debug)]
pub struct Volume(TempDir);

impl Volume {
    pub fn mount_xfs() -> Result<Self> {
        fs::create_dir_all(workspace::scratch())?;
        let dir = tempfile::tempdir_in(workspace::scratch())?;
        let (image, root) = (dir.path().join("image"), dir.path().join("root"));
        fs::File::create(&image)?.set_len(BYTES)?;
        fs::create_dir(&root)?;
        // The journal has the size that it would have on a larger disk.
        workspace::run(command("mkfs.xfs").args(["-qK", "-lsize=256m"]).arg(&image))?;
        let mounted = workspace::run(command("mount").arg("-oloop,noatime").args([&image, &root]));
        mounted.context("a loop device needs root")?;
        let volume = Self(dir);
        let device = workspace::output(command("findmnt").arg("-noSOURCE").arg(&root))?;
        // Otherwise the page cache would hold the image too, and hide the disk.
        let direct = ["--direct-io=on", str::from_utf8(&device)?.trim()];
        workspace::run(command("losetup").args(direct)).map(|()| volume)
    }

    pub fn root(&self) -> PathBuf {
        self.0.path().join("root")
    }

    pub fn sync(&self) -> Result<()> {
        sync_file_system(&self.root())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // This also detaches the loop device.
        if let Err(error) = workspace::run(command("umount").arg(self.root())) {
            println!("cannot remove the volume: {error:#}");
        }
    }
}

/// Calls `syncfs` through coreutils, because this crate also compiles for macOS, which lacks it.
pub(crate) fn sync_file_system(root: &Path) -> Result<()> {
    workspace::run(command("sync").arg("--file-system").arg(root))
}
