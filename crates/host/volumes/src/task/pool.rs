//! The image with btrfs that contains a replicated volume. Its space is reserved, so a full volume harms
//! no other one.
//!
//! `/var/lib/fleet-volumes/NAME.img` is mounted at `/var/lib/fleet-volumes/NAME`, and has these subvolumes:
//!
//! | name | content |
//! |---|---|
//! | `live` | the volume, on its holder; it is also mounted at the volume's path |
//! | `next` | is about to become `live` |
//! | `snapshots/GENERATION-TIME` | see `snapshots` |
//! | `backup-ID` | the content of the latest backup |
//! | `replaced-TIME` | an earlier `live`, or a snapshot that has diverged |
//! | `reading`, `diverged`, `part-of-NAME` | temporary: for restic, for new owners, for a nested subvolume |
//! | `compared-ID` | temporary: see `compare` |

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use model::volume::VolumeName;
use os::command;

use super::command::{
    copy_locally, create_directory, output, remove, rename, require_space, run, sync,
};
use super::source::Source;
use crate::files::space;
use crate::images::{self, DIRECTORY};

pub(super) use crate::images::LIVE;

pub(super) const SNAPSHOTS: &str = "snapshots";

pub(super) const NEXT: &str = "next";
pub(super) const BACKUP_PREFIX: &str = "backup-";
pub(super) const READING: &str = "reading";
pub(super) const DIVERGED: &str = "diverged";
pub(super) const PART_PREFIX: &str = "part-of-";

/// The free bytes with which btrfs can still rename a subvolume.
const HEADROOM: u64 = 16 << 20;

/// The mount options of an image. Reading must not count as a change, and discarding would give the
/// reserved space away.
///
/// btrfs frees the space of deleted snapshots once in each `commit` interval. With its default of 30
/// seconds, a unit that rewrites 10 MB each second would fill an image of 300 MB.
const MOUNT_OPTIONS: &str = "noatime,nodiscard,commit=2";

/// Below this size, data and metadata share their chunks, so that neither runs out of space first.
const MIXED_BELOW: u64 = 2 << 30;

/// A mounted image.
pub(super) struct Pool {
    root: PathBuf,
    image: PathBuf,
}

/// Fails if the machine cannot mount an image with btrfs.
pub(super) fn probe() -> Result<()> {
    ensure!(Path::new("/dev/loop-control").exists(), "no loop devices");
    if !fs::read_to_string("/proc/filesystems")?.contains("btrfs") {
        run!("modprobe", "--dry-run", "btrfs")?;
    }
    Ok(())
}

/// Keeps other users away from the images. The top directory of a new disk is open to all.
fn close_directory() -> Result<()> {
    let closed = fs::set_permissions(DIRECTORY, Permissions::from_mode(0o700));
    closed.with_context(|| format!("cannot change the mode of {DIRECTORY}"))
}

impl Pool {
    fn of(volume: &VolumeName) -> Pool {
        Pool {
            image: images::file(volume),
            root: images::root(volume),
        }
    }

    pub(super) fn exists(volume: &VolumeName) -> bool {
        Pool::of(volume).image.exists()
    }

    /// Mounts the image of a volume, if it has one.
    pub(super) fn open(volume: &VolumeName) -> Result<Option<Pool>> {
        let pool = Pool::of(volume);
        if !pool.image.exists() {
            return Ok(None);
        }
        // lock the image, because two tasks may try to mount it at the same time
        let mounting = File::open(&pool.image)?;
        mounting.lock()?;
        if pool.device().is_none() {
            pool.mount()?;
            // delete temporary subvolumes that a power cut has left; a failure only costs space
            for prefix in [READING, DIVERGED, PART_PREFIX] {
                pool.names(prefix)?
                    .iter()
                    .for_each(|name| drop(pool.delete(name)));
            }
        }
        Ok(Some(pool))
    }

    /// Creates the image of a volume unless it exists, and mounts it. An image that cannot grow to the
    /// size keeps working; the machine's inventory shows what it lacks.
    pub(super) fn create(volume: &VolumeName, size: u64) -> Result<Pool> {
        if !Pool::exists(volume) {
            Pool::release(volume)?;
            Pool::of(volume).format(size)?;
        }
        let pool = Pool::require(volume)?;
        let _ = pool.grow(size);
        create_directory(&pool.path(SNAPSHOTS), 0o700)?;
        Ok(pool)
    }

    /// Mounts the image of a volume.
    pub(super) fn require(volume: &VolumeName) -> Result<Pool> {
        Pool::open(volume)?.context("its image has disappeared")
    }

    /// Unmounts an image that has failed or was deleted.
    pub(super) fn release(volume: &VolumeName) -> Result<()> {
        if images::is_mounted(volume) {
            run!("umount", "--lazy", images::root(volume))?;
        }
        Ok(())
    }

    /// Lets the image have at least a size, and its file system fill it.
    pub(super) fn grow(&self, size: u64) -> Result<()> {
        if self.size()? < size {
            reserve(&self.image, size - self.size()?, size)?;
        }
        let device = self.device().context("its image is not mounted")?;
        let tolerance = 1 << 20;
        let must_resize = space(&self.root)?.total + tolerance < self.size()?;
        if must_resize {
            run!("losetup", "--set-capacity", device)?;
            run!("btrfs", "filesystem", "resize", "max", &self.root)?;
        }
        Ok(())
    }

    /// Fills the holes in the image of a volume with reserved blocks. Its content stays the same.
    pub(super) fn renew_reservation(volume: &VolumeName) -> Result<()> {
        images::reservation(volume).map_or(Ok(()), |reservation| {
            reserve(
                &images::file(volume),
                reservation.missing(),
                reservation.size,
            )
        })
    }

    /// Lets a full image grow a little, so that a state in it can be set aside.
    pub(super) fn ensure_headroom(&self) {
        if space(&self.root).is_ok_and(|space| space.free < HEADROOM) {
            // ignore a failure: the next step says if the space is still missing
            let _ = self.size().and_then(|size| self.grow_beyond(size));
        }
    }

    /// Lets the image be large enough for snapshots of data that fills `size`.
    pub(super) fn grow_beyond(&self, size: u64) -> Result<()> {
        self.grow(size + 2 * HEADROOM)
    }

    fn format(&self, size: u64) -> Result<()> {
        create_directory(DIRECTORY.as_ref(), 0o700)?;
        let new = self.image.with_extension("new");
        close_directory()?;
        File::create(&new)?.set_permissions(Permissions::from_mode(0o600))?;
        // turn off copy-on-write, or the reserved space would not last on btrfs; on other file
        // systems this fails harmlessly
        let _ = run!("chattr", "+C", &new);
        let mut mkfs = command!(
            "mkfs.btrfs",
            "--quiet",
            "--nodiscard",
            "--metadata=single",
            "--data=single"
        );
        mkfs.args((size < MIXED_BELOW).then_some("--mixed"))
            .arg(&new);
        let formatted = reserve(&new, size, size).and_then(|()| output(&mut mkfs));
        if formatted.is_err() {
            remove(&new)?;
        }
        formatted.and_then(|_| rename(&new, &self.image))
    }

    /// Mounts the image, reusing its loop device if there is one. Another mount namespace may still
    /// have the file system, and a second loop device would damage it.
    fn mount(&self) -> Result<()> {
        create_directory(&self.root, 0o700)?;
        let device = run!("losetup", "--find", "--show", "--nooverlap", &self.image)?;
        let device = device.trim();
        // use direct I/O where possible, so that the page cache does not hold the data twice
        let _ = run!("losetup", "--direct-io=on", device);
        let mounted = run!(
            "mount",
            "-t",
            "btrfs",
            "-o",
            MOUNT_OPTIONS,
            device,
            &self.root
        );
        // detach now, so that the device goes away with its last user
        run!("losetup", "--detach", device)?;
        mounted.map(drop).with_context(|| {
            format!(
                "cannot mount {}; if it is damaged, move it away",
                self.image.display()
            )
        })
    }

    /// Mounts `live` at the directory of the volume.
    pub(super) fn mount_live(&self, directory: &Path) -> Result<()> {
        let is_on_same_disk = fs::metadata(directory)?.dev() == fs::metadata(DIRECTORY)?.dev();
        run!("mount", "--bind", self.path(LIVE), directory)?;
        if !is_on_same_disk {
            // ignore a failure: the last phase of a shutdown unmounts whatever is left
            let _ = unmount_before_images(directory);
        }
        Ok(())
    }

    /// The loop device, if the image is mounted.
    pub(super) fn device(&self) -> Option<String> {
        let mounts = fs::read_to_string("/proc/self/mounts").ok()?;
        let root = fs::canonicalize(&self.root).ok()?;
        mounts.lines().find_map(|line| {
            let mut fields = line.split(' ');
            let device = fields.next()?;
            (root == Path::new(fields.next()?)).then(|| device.to_owned())
        })
    }

    pub(super) fn size(&self) -> Result<u64> {
        Ok(fs::metadata(&self.image)?.len())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// The names in the top directory that begin with `prefix`.
    pub(super) fn names(&self, prefix: &str) -> Result<Vec<String>> {
        let entries = fs::read_dir(&self.root)?.flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names.filter(|name| name.starts_with(prefix)).collect())
    }

    /// Reads a read-only subvolume through, so that btrfs compares all its checksums.
    pub(super) fn verify(&self, name: &str) -> Result<()> {
        Source::reserve(self.path(name))?.verify()
    }

    /// Whether a read-only subvolume is damaged. It is read only if btrfs has counted an error.
    pub(super) fn is_damaged(&self, name: &str) -> bool {
        run!("btrfs", "device", "stats", "--check", &self.root).is_err()
            && self.verify(name).is_err()
    }

    /// Makes `next` a writable snapshot of a subvolume.
    pub(super) fn prepare_from(&self, name: &str) -> Result<()> {
        self.delete(NEXT)?;
        run!(
            "btrfs",
            "subvolume",
            "snapshot",
            self.path(name),
            self.path(NEXT)
        )
        .map(drop)
    }

    /// Makes `next` the newest snapshot, from which the previous holder continues when it returns.
    pub(super) fn prepare_from_replica(&self) -> Result<()> {
        self.renew_pins()?;
        let newest = self
            .snapshots()?
            .pop()
            .context("its replica has disappeared")?;
        self.prepare_from(&newest.path())?;
        self.note(newest).owners.apply(&self.path(NEXT))?;
        sync(&self.root)
    }

    /// Makes `next` a copy of a directory. It shares the blocks that the newest snapshot has too.
    pub(super) fn prepare_from_directory(&self, directory: &Path) -> Result<()> {
        if let Some(snapshot) = self
            .snapshots()?
            .pop()
            .filter(|newest| !self.is_damaged(&newest.path()))
        {
            self.prepare_from(&snapshot.path())?;
        } else {
            self.delete(NEXT)?;
            run!("btrfs", "subvolume", "create", self.path(NEXT))?;
        }
        let copied = copy_locally(directory, &self.path(NEXT));
        if copied.is_err() {
            self.delete(NEXT)?;
        }
        copied
    }

    /// Deletes the image if it has no data any more.
    pub(super) fn remove_if_unused(self) -> Result<()> {
        let is_used = self.path(LIVE).exists()
            || !self.names("replaced-")?.is_empty()
            || !self.snapshots()?.is_empty();
        if is_used {
            sync(&self.root)
        } else {
            self.remove_image()
        }
    }

    /// Deletes the image of a volume, if it has one.
    pub(super) fn remove(volume: &VolumeName) -> Result<()> {
        Pool::of(volume).remove_image()
    }

    fn remove_image(&self) -> Result<()> {
        if self.device().is_some() {
            run!("umount", &self.root)?;
        }
        remove(&self.root).and_then(|()| remove(&self.image))
    }
}

/// Makes a shutdown unmount a directory before the disk with the images, which is busy until then.
/// systemd orders mounts only by their paths, and reads the drop-in only while the mount exists.
fn unmount_before_images(directory: &Path) -> Result<()> {
    let unit = run!("systemd-escape", "--path", "--suffix=mount", directory)?;
    let drop_ins = Path::new("/run/systemd/system").join(format!("{}.d", unit.trim()));
    create_directory(&drop_ins, 0o755)?;
    let text = format!("# written by fleetd\n[Unit]\nRequiresMountsFor={DIRECTORY}\n");
    fs::write(drop_ins.join("fleet-volume.conf"), text)?;
    run!("systemctl", "daemon-reload").map(drop)
}

fn reserve(image: &Path, added: u64, size: u64) -> Result<()> {
    require_space(DIRECTORY.as_ref(), added)?;
    run!("fallocate", "--length", size.to_string(), image).map(drop)
}
