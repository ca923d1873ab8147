//! Recognizes the file systems whose behaviour differs in ways that matter to a log.

use std::fs::File;

use crate::return_on_linux;

/// A kind of Linux file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileSystem {
    /// Also ext2 and ext3.
    Ext4,
    Xfs,
    Btrfs,
    Tmpfs,
    Overlay,
    Fuse,
    /// NFS, SMB, Ceph, 9P, Lustre, GPFS, GFS2 or OCFS2.
    Network,
    /// Any other, and every file system if the fallbacks are in use.
    Other,
}

impl FileSystem {
    pub(crate) fn of(file: &File) -> Self {
        Self::from_magic(magic(file).unwrap_or_default())
    }

    /// Source: `statfs(2)`. A magic has 32 bits, and is sign-extended on 32-bit glibc.
    const fn from_magic(magic: i128) -> Self {
        match magic & 0xffff_ffff {
            0xef53 => Self::Ext4,
            0x5846_5342 => Self::Xfs,
            0x9123_683e => Self::Btrfs,
            0x0102_1994 => Self::Tmpfs,
            0x794c_7630 => Self::Overlay,
            0x6573_5546 => Self::Fuse,
            0x6969 | 0xff53_4d42 | 0xfe53_4d42 | 0x00c3_6400 | 0x0102_1997 | 0x0bd0_0bd0
            | 0x4750_4653 | 0x0116_1970 | 0x7461_636f => Self::Network,
            _ => Self::Other,
        }
    }

    /// Returns whether the kernel is known to write the file's own pages straight to their device.
    #[cfg(target_os = "linux")]
    pub(crate) const fn is_native(self) -> bool {
        matches!(self, Self::Ext4 | Self::Xfs | Self::Btrfs | Self::Tmpfs)
    }
}

fn magic(file: &File) -> Option<i128> {
    return_on_linux!(Some(rustix::fs::fstatfs(file).ok()?.f_type.into()));
    None
}

#[test]
fn a_sign_extended_magic_is_recognized() {
    let signed = 0x9123_683e_u32.cast_signed();
    assert_eq!(FileSystem::from_magic(signed.into()), FileSystem::Btrfs);
}
