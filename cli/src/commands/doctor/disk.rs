//! Checks the mount, block devices, free space and OS limits.

use std::path::Path;

use super::machine::{Machine, Mount, Space};
use super::pitfall::Pitfall;
use super::{Counts, Finding};
use crate::readable::Bytes;

/// The free space thresholds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    /// Minimum free space and inodes, in percent.
    pub(super) free_percent: u64,
    /// The largest segment that the settings allow.
    pub(super) segment_bytes: u64,
}

/// Checks the host of the log directory `dir`.
pub(super) fn check(dir: &Path, machine: &Machine, counts: Counts, wanted: Wanted) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |pitfall, text: String| found.push(Finding::new(pitfall, dir, text));
    if let Some(mount) = &machine.mount {
        check_mount(mount, &mut add);
    }
    for device in &machine.devices {
        let name = &device.name;
        if let Some(raid) = device.raid.as_deref()
            && matches!(raid, "raid4" | "raid5" | "raid6")
        {
            add(Pitfall::ParityRaid, format!("on {name}, which is {raid}"));
        }
        if device.is_rotational {
            add(Pitfall::Rotational, format!("on {name}, which reports itself as rotational"));
        }
    }
    if let Some(space) = machine.space {
        check_space(space, wanted, &mut add);
    }
    check_limits(machine, counts, &mut add);
    found
}

fn check_mount(mount: &Mount, add: &mut impl FnMut(Pitfall, String)) {
    let point = mount.point.display();
    if !mount.has("noatime") {
        let has = if mount.has("relatime") { "relatime" } else { "neither noatime nor relatime" };
        add(Pitfall::Atime, format!("{point} is mounted with {has}"));
    }
    if let Some(option) = ["nobarrier", "barrier=0"].iter().find(|option| mount.has(option)) {
        add(Pitfall::Barriers, format!("{point} is mounted with {option}"));
    }
    let fs = mount.fs_type.as_str();
    let kind = match fs {
        "ext4" | "xfs" => return,
        "nfs" | "nfs4" | "cifs" | "smb3" | "9p" | "ceph" | "glusterfs" | "lustre" | "virtiofs" => {
            "a remote file system: locking and fsync depend on the server"
        }
        _ if fs.starts_with("fuse") => "a FUSE file system: locking and fsync depend on its driver",
        "tmpfs" | "ramfs" => "an in-memory file system: data is lost on reboot",
        "overlay" | "overlayfs" | "aufs" => "a container layer: data is lost with the container",
        "btrfs" | "zfs" | "bcachefs" => {
            "a copy-on-write file system: index files become fragmented"
        }
        _ => "which is rarely used with Kafka",
    };
    add(Pitfall::FileSystem, format!("{point} is {fs}, {kind}"));
}

fn check_space(space: Space, wanted: Wanted, add: &mut impl FnMut(Pitfall, String)) {
    let (free, total) = (space.free_bytes, space.total_bytes);
    let below = |free: u64, total: u64| {
        u128::from(free) * 100 < u128::from(total) * u128::from(wanted.free_percent)
    };
    if below(free, total) || free < 2 * wanted.segment_bytes {
        let percent = u128::from(free) * 100 / u128::from(total.max(1));
        add(
            Pitfall::FreeSpace,
            format!(
                "{} of {} free ({percent} %); minimum: {} %, and two segments of {}",
                Bytes(free),
                Bytes(total),
                wanted.free_percent,
                Bytes(wanted.segment_bytes)
            ),
        );
    }
    if below(space.free_files, space.total_files) {
        let (free, total, percent) = (space.free_files, space.total_files, wanted.free_percent);
        add(Pitfall::FreeSpace, format!("{free} of {total} inodes free; minimum: {percent} %"));
    }
}

fn check_limits(machine: &Machine, counts: Counts, add: &mut impl FnMut(Pitfall, String)) {
    let (segments, txn_indexes) = (counts.segments, counts.txn_indexes);
    let needed = segments + txn_indexes + SOCKETS;
    if let Some(limit) = machine.descriptors.filter(|limit| *limit < needed) {
        add(
            Pitfall::Descriptors,
            format!(
                "{limit} descriptors allowed; {segments} segments and {txn_indexes} transaction \
                 indexes need {needed}, including {SOCKETS} for sockets and the JVM"
            ),
        );
    }
    let needed = 2 * segments + JVM_MAPS;
    if let Some(limit) = machine.maps.filter(|limit| *limit < needed) {
        add(
            Pitfall::Maps,
            format!(
                "{limit} maps allowed; {segments} segments need {needed}, including \
                 {JVM_MAPS} for the JVM"
            ),
        );
    }
}

/// The file descriptors reserved for sockets and the JVM.
const SOCKETS: u64 = 1000;

/// The memory mappings reserved for the JVM.
const JVM_MAPS: u64 = 2000;

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: Wanted = Wanted { free_percent: 10, segment_bytes: 1000 };

    /// Returns the findings for a disk with 1,000,000 bytes and 5,000 inodes.
    fn findings(free_bytes: u64, free_files: u64) -> Vec<String> {
        let space = Space { total_bytes: 1_000_000, free_bytes, total_files: 5000, free_files };
        let mut findings = Vec::new();
        check_space(space, WANTED, &mut |pitfall, text| {
            assert_eq!(pitfall.id(), Pitfall::FreeSpace.id());
            findings.push(text);
        });
        findings
    }

    #[test]
    fn a_tenth_of_bytes_and_of_files_is_enough_and_one_less_is_not() {
        assert_eq!(findings(100_000, 500), [""; 0]);
        let [bytes] = &findings(99_999, 500)[..] else { panic!() };
        assert!(bytes.contains("free (9 %); minimum: 10 %"), "{bytes}");
        let [files] = &findings(100_000, 499)[..] else { panic!() };
        assert_eq!(files, "499 of 5000 inodes free; minimum: 10 %");
        assert_eq!(findings(0, 0).len(), 2);
    }

    #[test]
    fn two_segments_must_fit_whatever_the_percentage() {
        let wanted = Wanted { free_percent: 0, segment_bytes: 50_000 };
        for (free_bytes, is_found) in [(100_000, false), (99_999, true)] {
            let space = Space { total_bytes: 1_000_000, free_bytes, total_files: 0, free_files: 0 };
            let mut count = 0;
            check_space(space, wanted, &mut |_, _| count += 1);
            assert_eq!(count, usize::from(is_found), "{free_bytes}");
        }
    }

    #[test]
    fn a_file_system_that_does_not_count_files_has_room_for_them() {
        let space =
            Space { total_bytes: 1_000_000, free_bytes: 500_000, total_files: 0, free_files: 0 };
        check_space(space, WANTED, &mut |_, text| panic!("{text}"));
    }
}
