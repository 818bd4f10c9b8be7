//! Full, small and read-only disks, simulated by mounts over a directory.

use anyhow::Result;
use nix::sys::signal::Signal;

use crate::Machine;

/// Moves the files of a directory to a new disk of the given size, and fills it if requested.
const REPLACE: &str = r#"
    mkdir -p /run/faults/disk
    mount -t tmpfs -o size="$2" tmpfs /run/faults/disk
    cp -a "$1/." /run/faults/disk/
    if [ "$3" = full ]; then
        # fails when the disk is full
        dd if=/dev/zero of=/run/faults/disk/.filler bs=4k 2>/dev/null || true
    fi
    mount --bind /run/faults/disk "$1"
    umount /run/faults/disk
"#;

/// Moves the files back to the original directory, which the tmpfs hides. A bind mount of its
/// parent shows it.
const CLEAR: &str = r#"
    rm -f "$1/.filler"
    mkdir -p /run/faults/below
    mount --bind "${1%/*}" /run/faults/below
    below=/run/faults/below/${1##*/}
    find "$below" -mindepth 1 -delete
    cp -a "$1/." "$below/"
    umount /run/faults/below
    umount "$1"
"#;

/// Mounts the directory over itself, read-only. It must be read-only before the last mount, because
/// changes to an existing mount do not reach fleetd's mount namespace.
const READ_ONLY: &str = r#"
    mkdir -p /run/faults/disk
    mount --bind "$1" /run/faults/disk
    # otherwise the next mount would propagate to this one
    mount --make-private /run/faults/disk
    mount -o remount,bind,ro /run/faults/disk
    mount --bind /run/faults/disk "$1"
    umount /run/faults/disk
"#;

impl Machine {
    /// Fills the disk of one of fleetd's directories, whose files must not exceed 256 kB.
    ///
    /// # Errors
    /// The machine is down, or a mount fails.
    pub fn fill_disk(&self, directory: &str) -> Result<()> {
        self.run_with_fleetd_suspended(REPLACE, &[directory, "256k", "full"])
    }

    /// Moves one of fleetd's directories to a disk of the given size, and kills fleetd, which has
    /// files on the old disk open.
    ///
    /// # Errors
    /// As [`fill_disk`](Self::fill_disk).
    pub fn give_small_disk(&self, directory: &str, megabytes: u32) -> Result<()> {
        let size = format!("{megabytes}m");
        // what fleetd wrote after the copy would be lost
        self.freeze("fleetd")?;
        self.read(["sh", "-euc", REPLACE, "swap", directory, &size, "roomy"])?;
        self.signal("fleetd", Signal::SIGKILL).map(drop)
    }

    /// Grows a disk that [`give_small_disk`](Self::give_small_disk) has created.
    ///
    /// # Errors
    /// The machine is down, or the directory has no disk of its own.
    pub fn grow_disk(&self, directory: &str, megabytes: u32) -> Result<()> {
        let size = format!("remount,size={megabytes}m");
        self.read(["mount", "-o", &size, directory]).map(drop)
    }

    /// Removes the additional disk and keeps the current files of the directory.
    ///
    /// # Errors
    /// As [`fill_disk`](Self::fill_disk).
    pub fn clear_disk(&self, directory: &str) -> Result<()> {
        self.run_with_fleetd_suspended(CLEAR, &[directory])
    }

    /// Makes a directory read-only.
    ///
    /// # Errors
    /// The machine is down, or a mount fails.
    pub fn write_protect(&self, directory: &str) -> Result<()> {
        self.read(["sh", "-euc", READ_ONLY, "protect", directory])
            .map(drop)
    }

    /// Makes a read-only directory writable again.
    ///
    /// # Errors
    /// As [`write_protect`](Self::write_protect).
    pub fn write_enable(&self, directory: &str) -> Result<()> {
        self.read(["umount", directory]).map(drop)
    }

    /// Runs a script while fleetd is suspended: files that it wrote between copy and mount would be
    /// lost.
    fn run_with_fleetd_suspended(&self, script: &str, arguments: &[&str]) -> Result<()> {
        let suspended = self.freeze("fleetd").is_ok();
        let line = ["sh", "-euc", script, "swap"].into_iter();
        let result = self.read(line.chain(arguments.iter().copied()));
        // fleetd may not have been running
        let resumed = if suspended {
            self.thaw("fleetd").map(drop)
        } else {
            Ok(())
        };
        result.and(resumed)
    }
}
