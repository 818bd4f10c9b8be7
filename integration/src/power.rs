//! Power cuts that drop what was not written to the disk. [`Machine::kill`] alone loses nothing, as all
//! machines share the host's page cache.

use std::time::Duration;

use anyhow::Result;

use crate::{Machine, wait_for};

/// Moves `/var/lib` to an image. It is mounted only inside the machine, and so ends with it.
const MOVE: &str = r#"
    systemctl stop fleet.socket fleet.service
    mkfs.ext4 -q -d /var/lib "$1" "$2"
    cd /etc/systemd/system
    # local file systems are mounted before the machine has its loop devices
    printf '%s\n' '[Unit]' DefaultDependencies=no '[Service]' Type=oneshot \
        'ExecStart=systemd-tmpfiles --create /etc/loop-devices.conf' >loop-devices.service
    printf '%s\n' '[Unit]' Requires=loop-devices.service After=loop-devices.service \
        '[Mount]' "What=$1" Where=/var/lib Options=loop '[Install]' WantedBy=local-fs.target >var-lib.mount
    systemctl enable --quiet --now var-lib.mount
    systemctl start fleet.socket fleet.service
"#;

/// Shuts down the file system of `/var/lib` without a flush: the ioctl is `EXT4_IOC_SHUTDOWN` with
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`. The script first checks that this is the machine's image, because
/// it would otherwise shut down the host's file system.
const SHUT_DOWN: &str = r#"
import fcntl, os, struct, sys
directory = os.open("/var/lib", os.O_RDONLY)
device = os.fstat(directory).st_dev
with open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file") as file:
    assert file.read().strip().endswith(sys.argv[1])
fcntl.ioctl(directory, 0x8004587D, struct.pack("I", 2))
"#;

/// Takes all free space, after checking that the disk is not the host's.
const FILL: &str = r#"
    losetup --noheadings --output BACK-FILE "$(findmnt --noheadings --output SOURCE /var/lib)" | grep -qF "$1"
    # fails when the disk is full, and keeps what it has got
    ! fallocate --length "$(stat --format %s "$1")" /var/lib/.filler
"#;

impl Machine {
    fn image(&self) -> String {
        format!("/disk-{}.img", self.id())
    }

    /// Gives `/var/lib` a disk of its own, for [`cut_power`](Self::cut_power). fleetd is restarted.
    ///
    /// # Errors
    /// The machine is down, or the host has no loop devices.
    pub fn give_own_disk(&self, gigabytes: u32) -> Result<()> {
        self.read([
            "sh",
            "-euc",
            MOVE,
            "move",
            &self.image(),
            &format!("{gigabytes}G"),
        ])
        .map(drop)
    }

    /// Fills the disk from [`give_own_disk`](Self::give_own_disk).
    ///
    /// # Errors
    /// The machine is down, or has no disk of its own.
    pub fn fill_own_disk(&self) -> Result<()> {
        self.read(["sh", "-euc", FILL, "fill", &self.image()])
            .map(drop)
    }

    /// Frees the space that [`fill_own_disk`](Self::fill_own_disk) has taken.
    ///
    /// # Errors
    /// The machine is down.
    pub fn clear_own_disk(&self) -> Result<()> {
        self.read(["sh", "-ec", "rm -f /var/lib/.filler; sync -f /var/lib"])
            .map(drop)
    }

    /// Kills a machine that has a disk of its own, and drops what is not on that disk.
    ///
    /// # Errors
    /// The machine is down, or has no disk of its own.
    pub fn cut_power(&self) -> Result<()> {
        self.cut()?;
        self.read(["python3", "-c", SHUT_DOWN, &self.image()])?;
        self.kill()?;
        // the next boot would use the same loop device, with the file system that is shut down
        wait_for("the disk to be released", Duration::from_secs(60), || {
            let devices = std::fs::read_dir("/sys/block")
                .into_iter()
                .flatten()
                .flatten();
            let mut files =
                devices.flat_map(|it| std::fs::read_to_string(it.path().join("loop/backing_file")));
            files
                .find(|it| it.contains(&self.image()))
                .map_or(Ok(()), Err)
        })
    }
}
