//! The local file systems of the machine, and their space.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::Path;

use api_types::v2::{Disk, Space};
use nix::sys::statvfs::statvfs;

/// Other types have no disk, or may block forever when their server is down.
const LOCAL_TYPES: [&str; 12] = [
    "bcachefs", "btrfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "jfs", "ubifs", "vfat", "xfs",
    "zfs",
];

/// ZFS may have a file system for each layer of each container.
const MAX_DISKS: usize = 32;

/// Reads the disks of the machine whose `/` is `root`, by mount point.
pub(crate) fn read(root: &Path) -> Vec<Disk> {
    let mounts = fs::read(root.join("proc/self/mountinfo")).unwrap_or_default();
    let paths = mount_points(&String::from_utf8_lossy(&mounts));
    let disks = paths.into_iter().filter_map(|MountPoint { path, volume }| {
        let disk = statvfs(&root.join(path.trim_start_matches('/'))).ok()?;
        // the types are narrower on 32-bit machines
        #[allow(clippy::useless_conversion)]
        let bytes = |blocks| u64::from(blocks).saturating_mul(disk.fragment_size().into());
        let current = Space {
            used_bytes: bytes(disk.blocks().saturating_sub(disk.blocks_free())),
            free_bytes: bytes(disk.blocks_available()),
        };
        let inodes = disk.files().saturating_sub(disk.files_available());
        let inodes_percent = inodes.saturating_mul(100).checked_div(disk.files());
        Some(Disk {
            path,
            volume,
            current,
            inodes_percent: inodes_percent.unwrap_or(0),
            history: Vec::new(),
        })
    });
    disks.collect()
}

/// The path under which a file system is reported.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MountPoint {
    path: String,
    /// The replicated volume whose image contains the file system.
    volume: Option<String>,
}

/// A line of proc_pid_mountinfo(5).
struct Mount<'a> {
    device: &'a str,
    /// The mount point, still escaped.
    path: &'a str,
    /// Whether the file system is local and writable.
    is_disk: bool,
}

fn parse_mount(line: &str) -> Option<Mount<'_>> {
    let (mount, file_system) = line.split_once(" - ")?;
    let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
    let (device, path) = (mount.nth(2)?, mount.nth(1)?);
    // the options of the mount itself are those of fleetd's sandbox
    let (kind, options) = (file_system.next()?, file_system.nth(1)?);
    let is_local = LOCAL_TYPES.contains(&kind) || (kind, path) == ("overlay", "/");
    Some(Mount {
        device,
        path,
        is_disk: is_local && options.starts_with("rw"),
    })
}

/// Returns one mount point for each writable local file system: the shortest. The internal mount
/// point of a volume's image is chosen only if there is no other, as for a replica.
fn mount_points(mountinfo: &str) -> Vec<MountPoint> {
    // a later mount hides an earlier one at the same path
    let mounts = mountinfo.lines().filter_map(parse_mount);
    let visible = BTreeMap::from_iter(mounts.map(|mount| (mount.path, mount)));
    let mut disks = Vec::from_iter(visible.into_values().filter(|mount| mount.is_disk));
    disks.sort_by_key(|mount| {
        let is_internal = Disk::volume_at(mount.path).is_some();
        (is_internal, mount.path.len())
    });
    let volume_by_device: BTreeMap<&str, &str> = disks
        .iter()
        .filter_map(|mount| Some((mount.device, Disk::volume_at(mount.path)?)))
        .collect();

    let mut seen_devices = HashSet::new();
    disks.retain(|mount| seen_devices.insert(mount.device));
    let mut points = Vec::from_iter(disks.iter().take(MAX_DISKS).map(|mount| {
        MountPoint {
            path: unescape(mount.path),
            volume: volume_by_device
                .get(mount.device)
                .copied()
                .map(str::to_owned),
        }
    }));
    points.sort();
    points
}

/// Decodes the kernel's octal escapes. The backslash comes last, so that it begins no new escape.
fn unescape(path: &str) -> String {
    path.replace(r"\040", " ")
        .replace(r"\011", "\t")
        .replace(r"\012", "\n")
        .replace(r"\134", r"\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_in_mount_points_are_decoded_once() {
        assert_eq!(unescape(r"/a\040b\011c\012d\134011"), "/a b\tc\nd\\011");
    }

    #[test]
    fn each_writable_local_file_system_counts_once() {
        let mountinfo = r"
30 1 8:1 /usr /usr ro,relatime shared:2 - ext4 /dev/sda1 rw
31 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro
32 31 8:2 / /boot ro - vfat /dev/sda2 rw
33 31 8:3 / /srv/my\040data rw - xfs /dev/sda3 rw
34 31 0:40 / /mnt/share rw - nfs4 server:/ rw
35 31 7:0 / /mnt/image ro - ext4 /dev/loop0 ro
36 31 8:4 / /home rw - ext4 /dev/sda4 rw
37 36 0:25 /inaccessible /home ro - tmpfs tmpfs rw
38 31 0:50 / /var/lib/containers/merged rw - overlay overlay rw
39 31 0:60 / /var/lib/fleet-volumes/db-0123456789ab rw - btrfs /dev/loop1 rw
40 31 0:60 /live /var/lib/db rw - btrfs /dev/loop1 rw
41 31 0:61 / /var/lib/fleet-volumes/mail-0123456789ab rw - btrfs /dev/loop2 rw
malformed";
        let title = |MountPoint { path, volume }| {
            Disk {
                path,
                volume,
                ..Disk::default()
            }
            .title()
        };
        assert_eq!(
            Vec::from_iter(mount_points(mountinfo).into_iter().map(title)),
            [
                "Disk /",
                "Disk /boot",
                "Disk /srv/my data",
                "Volume /var/lib/db",
                "Replica of mail"
            ]
        );
    }
}
