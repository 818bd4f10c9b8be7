//! Unpacks and verifies the files of one manifest.
//!
//! Nothing here waits for the disk, which would take seconds for many small files. Instead, a tree counts
//! as verified only until the machine reboots. After that, its files are read again, and those that a
//! power failure has damaged are replaced. Within one boot, a file is read again if it was modified.

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use model::content::{Content, Digest, Hasher};
use model::files::{Entry, Manifest};
use model::resources::format_size;
use nix::sys::statvfs::statvfs;
use os::command;
use os::program::Run;

use crate::content_source::ContentSource;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{FileError, create_directory, remove_file};

/// The space that stays free for running units and the store, or a twentieth of a smaller disk.
const RESERVED_SPACE: u64 = 256 << 20;

/// Maximum time to give the files of a tree their SELinux labels.
const LABEL_TIMEOUT: Duration = Duration::from_secs(600);

/// The bit that is ignored when modes are compared, because release 1.2.0 wrote files without it.
const OWNER_MAY_WRITE: u32 = 0o200;

/// The directory with the files of a manifest. It need not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tree {
    manifest: Digest,
    pub(in crate::unit_files) path: PathBuf,
    /// A file whose modification time says when the tree last matched its manifest.
    mark: PathBuf,
}

/// A tree with the time at which it was verified.
struct Inspection<'a> {
    root: &'a Path,
    verified_at: Option<SystemTime>,
}

impl Tree {
    pub(super) fn new(versions: &Path, marks: &Path, manifest: Digest) -> Tree {
        let name = manifest.to_string();
        Tree {
            manifest,
            path: versions.join(&name),
            mark: marks.join(name),
        }
    }

    /// Whether the tree has been complete since the machine booted.
    pub(super) fn is_verified(&self) -> bool {
        self.mark.exists() && self.path.exists()
    }

    /// Returns whether all files are as the manifest lists them.
    pub(crate) fn verify(&self) -> bool {
        let (Some(manifest), inspection) = (self.read_manifest(), self.inspect()) else {
            return false;
        };
        let mut entries = manifest.entries().iter();
        entries.all(|(path, entry)| inspection.has(path, entry))
            && (self.is_verified() || self.write_mark().is_ok())
    }

    /// Creates the files that are missing or damaged. A file that is the same in the `previous`
    /// tree becomes a hard link to it. The others are copied from `source`, if the disk has space
    /// for all of them.
    pub(crate) fn unpack(
        &self,
        manifest: &Manifest,
        previous: Option<&Tree>,
        source: &dyn ContentSource,
    ) -> Result<(), FileError> {
        create_directory(&self.path, 0o755)?;
        let present = self.inspect();
        let previous = previous.and_then(|tree| Some((tree.read_manifest()?, tree.inspect())));
        let link_previous = |name: &String, entry: &Entry, path: &Path| {
            previous.as_ref().is_some_and(|(manifest, tree)| {
                manifest.entries().get(name) == Some(entry)
                    && tree.has(name, entry)
                    && fs::hard_link(tree.root.join(name), path).is_ok()
            })
        };
        let mut copies = Vec::new();
        for (name, entry) in manifest.entries() {
            let path = self.path.join(name);
            if path.symlink_metadata().is_ok() {
                if present.has(name, entry) {
                    continue;
                }
                remove_any(&path)?;
            }
            match *entry {
                Entry::Directory => create_directory(&path, 0o755)?,
                Entry::Link(ref target) => symlink(target, &path).or_file_error("write", &path)?,
                Entry::File { .. } if link_previous(name, entry, &path) => {}
                Entry::File {
                    content,
                    executable,
                } => copies.push((name, content, executable)),
            }
        }
        self.check_space(copies.iter().map(|(_, content, _)| content.size))?;
        for (name, content, executable) in copies {
            copy(source, content, executable, &self.path.join(name))?;
        }
        let list = self.manifest_path();
        fs::write(&list, manifest.to_bytes()).or_file_error("write", &list)?;
        restore_labels(&self.path);
        self.write_mark()
    }

    /// The modification time of its files; none if it was never complete.
    pub(crate) fn time(&self) -> Option<SystemTime> {
        self.manifest_path()
            .metadata()
            .and_then(|metadata| metadata.modified())
            .ok()
    }

    /// Gives all files of a verified tree a modification time.
    pub(crate) fn set_time(&self, time: SystemTime) -> Result<(), FileError> {
        let manifest = self.read_manifest().unwrap_or_default();
        let files = manifest
            .entries()
            .iter()
            .filter(|(_, entry)| entry.content().is_some());
        let paths = files.map(|(name, _)| self.path.join(name));
        for path in paths.chain([self.manifest_path()]) {
            let set = File::open(&path).and_then(|file| file.set_modified(time));
            set.or_file_error("write", &path)?;
        }
        self.write_mark()
    }

    pub(super) fn manifest(&self) -> Digest {
        self.manifest
    }

    pub(super) fn is_mount_point(&self) -> bool {
        let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
        device(&self.path).is_some_and(|own| self.path.parent().and_then(device) != Some(own))
    }

    /// Whether the tree has a directory that its manifest does not list. Links are not followed.
    pub(super) fn has_own_directory_at(&self, path: &str) -> bool {
        // the path contains no link if resolving it leads to the same place below the resolved root
        let real = |path: &Path| path.canonicalize().ok();
        let inside = real(&self.path).map(|root| root.join(path));
        let is_listed = |manifest: Manifest| manifest.entries().contains_key(path);
        real(&self.path.join(path)).is_some_and(|it| it.is_dir() && Some(it) == inside)
            && !self.read_manifest().is_some_and(is_listed)
    }

    /// Whether `path` is a directory that the manifest does not list, and that is not empty.
    pub(super) fn has_data_at(&self, path: &str) -> bool {
        self.has_own_directory_at(path) && os::file::entries(self.path.join(path)).next().is_some()
    }

    /// Whether a program has written a file into the tree that its manifest does not list.
    pub(super) fn has_data(&self) -> bool {
        let Some(manifest) = self.read_manifest() else {
            return false;
        };
        let is_listed = |path: &Path| {
            let name = path.strip_prefix(&self.path).ok().and_then(Path::to_str);
            name.is_some_and(|name| manifest.entries().contains_key(name))
        };
        let mut directories = vec![self.path.clone()];
        while let Some(directory) = directories.pop() {
            for entry in os::file::entries(directory) {
                match entry.file_type() {
                    Ok(kind) if kind.is_dir() => directories.push(entry.path()),
                    Ok(kind) if kind.is_symlink() || is_listed(&entry.path()) => {}
                    _ => return true,
                }
            }
        }
        false
    }

    /// Moves the files out of the way, so that the tree does not exist any more.
    pub(super) fn retire(&self, destination: &Path) -> Result<(), FileError> {
        remove_file(&self.mark)?;
        remove_file(&self.manifest_path())?;
        remove_any(destination)?;
        fs::rename(&self.path, destination).or_file_error("remove directory", &self.path)
    }

    fn inspect(&self) -> Inspection<'_> {
        Inspection {
            root: &self.path,
            verified_at: self
                .mark
                .metadata()
                .and_then(|metadata| metadata.modified())
                .ok(),
        }
    }

    fn manifest_path(&self) -> PathBuf {
        self.path.with_extension("manifest")
    }

    fn read_manifest(&self) -> Option<Manifest> {
        let bytes = fs::read(self.manifest_path()).ok();
        Manifest::parse(&bytes.filter(|bytes| Digest::of(bytes) == self.manifest)?).ok()
    }

    fn write_mark(&self) -> Result<(), FileError> {
        create_directory(self.mark.parent().unwrap_or(&self.mark), 0o755)?;
        fs::write(&self.mark, "\n").or_file_error("write", &self.mark)
    }

    /// Fails if files of these sizes would fill the disk.
    fn check_space(&self, sizes: impl Iterator<Item = u64>) -> Result<(), FileError> {
        // skip the check on a file system that does not know its size
        let Some(disk) = statvfs(&self.path).ok().filter(|disk| disk.blocks() > 0) else {
            return Ok(());
        };
        // the types are narrower on 32-bit machines
        #[allow(clippy::useless_conversion)]
        let [block, total, free] = [
            u64::from(disk.fragment_size()).max(1),
            u64::from(disk.blocks()),
            u64::from(disk.blocks_available()),
        ];
        let reserved = RESERVED_SPACE.min(total.saturating_mul(block) / 20);
        let available = free.saturating_mul(block).saturating_sub(reserved);
        let needed: u64 = sizes.map(|size| size.next_multiple_of(block)).sum();
        if needed <= available {
            return Ok(());
        }
        let cause = format!(
            "disk full ({} needed, {} available)",
            format_size(needed),
            format_size(available)
        );
        let directory = self.path.parent().unwrap_or(&self.path);
        Err(io::Error::new(io::ErrorKind::StorageFull, cause)).or_file_error("write to", directory)
    }
}

impl Inspection<'_> {
    /// Whether a path is what the manifest lists.
    fn has(&self, name: &str, entry: &Entry) -> bool {
        let path = self.root.join(name);
        let Ok(found) = path.symlink_metadata() else {
            return false;
        };
        match entry {
            Entry::Directory => found.is_dir(),
            Entry::Link(target) => {
                fs::read_link(&path).is_ok_and(|found| found == Path::new(target))
            }
            Entry::File {
                content,
                executable,
            } => {
                let times = found.modified().ok().zip(self.verified_at);
                let is_unmodified = times.is_some_and(|(modified, verified)| modified <= verified);
                found.is_file()
                    && found.len() == content.size
                    && (found.permissions().mode() & 0o7777) | OWNER_MAY_WRITE == mode(*executable)
                    && (is_unmodified
                        || digest_of(&path).is_ok_and(|digest| digest == content.digest))
            }
        }
    }
}

/// The mode of a shipped file. It is the same as in a Git checkout, because a build copies the mode
/// into its image.
fn mode(executable: bool) -> u32 {
    if executable { 0o755 } else { 0o644 }
}

fn digest_of(path: &Path) -> io::Result<Digest> {
    let mut reader = BufReader::with_capacity(64 << 10, File::open(path)?);
    let mut hasher = Hasher::default();
    loop {
        let part = reader.fill_buf()?;
        let length = part.len();
        if length == 0 {
            return Ok(hasher.finish());
        }
        hasher.update(part);
        reader.consume(length);
    }
}

/// Writes a new file. Units cannot read it before it is complete.
fn copy(
    source: &dyn ContentSource,
    content: Content,
    executable: bool,
    path: &Path,
) -> Result<(), FileError> {
    let copied = os::file::create(path, 0o400).and_then(|mut file| {
        source.copy_to(content, &mut file)?;
        file.set_permissions(Permissions::from_mode(mode(executable)))
    });
    if copied.is_err() {
        remove_file(path)?;
    }
    copied.or_file_error("write", path)
}

/// Removes a file, a link, or a directory with all that it contains, if it exists.
pub(super) fn remove_any(path: &Path) -> Result<(), FileError> {
    if !path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        return remove_file(path);
    }
    os::file::remove_all(path).or_file_error("remove directory", path)
}

/// Gives the files the labels that SELinux's policy has for their paths, such as `bin_t` below `bin/`.
/// Otherwise they keep the label of `/opt`.
fn restore_labels(tree: &Path) {
    if !Path::new("/sys/fs/selinux/enforce").exists() {
        return;
    }
    if let Err(error) = command!("restorecon", "-R", tree).run_blocking(LABEL_TIMEOUT) {
        tracing::warn!(path = %tree.display(), %error, "cannot restore SELinux labels");
    }
}
