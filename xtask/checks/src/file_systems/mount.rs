//! Formats and mounts a file system on a thin volume: a sparse image in a tmpfs, the pool.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use fs_err as fs;
use xtask::workspace;
use xtask_rig::wait::within;

/// One file system. overlayfs and FUSE are stacked on ext4.
pub(super) struct Mount {
    name: String,
    pool: PathBuf,
}

impl Mount {
    /// Formats and mounts. `seed` fills the root directory first, or the lower layer of overlayfs.
    pub(super) fn create(name: &str, seed: impl FnOnce(&Path) -> Result<()>) -> Result<Self> {
        let pool = workspace::scratch().join("file-systems");
        fs::create_dir_all(&pool)?;
        let it = Self { name: name.into(), pool: pool.canonicalize()? };
        it.shell("mount -t tmpfs -o size=340m pool \"$PWD\"")?;
        it.shell("mkdir root base lower")?;
        it.shell(match name {
            "tmpfs" => "mount -t tmpfs -o size=96m store base",
            "xfs" => "truncate -s 320M image; mkfs.xfs -q image; fallocate -l 320M image",
            "btrfs" => "truncate -s 200M image; mkfs.btrfs -q image",
            "exfat" => "truncate -s 96M image; mkfs.exfat image",
            _ => {
                "truncate -s 96M image; mkfs.ext4 -qb 4096 -E lazy_itable_init=0 image; \
                  fallocate -l 96M image"
            }
        })?;
        if name == "overlayfs" {
            seed(&it.pool.join("lower")).and_then(|()| it.mount())?;
        } else {
            it.mount().and_then(|()| seed(&it.root()))?;
        }
        Ok(it)
    }

    pub(super) fn root(&self) -> PathBuf {
        self.pool.join("root")
    }

    /// Mounts the file system again, which empties its page cache.
    pub(super) fn remount(&self) -> Result<()> {
        self.unmount().and_then(|()| self.mount())
    }

    pub(super) fn destroy(self) -> Result<()> {
        self.unmount().and_then(|()| self.shell("umount -l \"$PWD\""))
    }

    /// Takes the backing of every unused block, so that its writeback fails.
    pub(super) fn exhaust_pool(&self) -> Result<()> {
        self.shell("sync -f base; fstrim base; ! cat /dev/zero > filler 2> /dev/null")
    }

    pub(super) fn extend_pool(&self) -> Result<()> {
        Ok(fs::remove_file(self.pool.join("filler"))?)
    }

    /// Returns whether every file is readable, and a new one can be created.
    ///
    /// ext4 can fail reads of evicted lost pages, and turns read-only if it loses metadata.
    pub(super) fn is_usable(&self) -> bool {
        self.shell("find root -type f -exec cat {} + > /dev/null; touch root/probe").is_ok()
    }

    /// Runs a script in the pool's directory.
    pub(super) fn shell(&self, script: &str) -> Result<()> {
        let output =
            workspace::command("sh").args(["-ec", script]).current_dir(&self.pool).output()?;
        anyhow::ensure!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    fn mount(&self) -> Result<()> {
        self.shell(match &*self.name {
            "tmpfs" => "true",
            "exfat" => "mount -t exfat-fuse -o loop image base",
            _ => "mount -o loop image base",
        })?;
        self.shell(match &*self.name {
            "overlayfs" => {
                "mkdir -p base/upper base/work; mount -t overlay overlay root \
                 -o lowerdir=lower,upperdir=base/upper,workdir=base/work,redirect_dir=off"
            }
            "fuse" => "bindfs base root",
            _ => "mount --bind base root",
        })
    }

    fn unmount(&self) -> Result<()> {
        // A FUSE server exits some time after its unmount.
        let retry = |script| within(Duration::from_secs(20), "the unmount", || self.shell(script));
        retry("umount root")?;
        if self.name == "tmpfs" { Ok(()) } else { retry("umount base") }
    }
}
