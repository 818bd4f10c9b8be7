//! The files that travel with units (`Files=`); see [`model::files`].
//!
//! A *manifest* lists the files of one version of a unit, and its digest names that version. A
//! *content* is the bytes of one file, named by their digest.
//!
//! | file | content |
//! |---|---|
//! | `scan` | lists what `Files=` names, and refuses what must not reach a machine |
//! | `excludes` | the files that `.fleetignore` keeps off the cluster |
//! | `git_ignored` | the files that travel although git ignores them |
//! | `addons` | the programs that come with fleetctl, such as `@postgres` |
//! | `postgres_version` | the major version that these programs run |
//! | `assets` | adds the assets of the previous release |
//! | `own_files` | Flotilla's own keys and backups, which are never shipped |
//! | `warnings` | secrets among the files, and scripts that cannot run |
//! | `mounts` | services whose mounts their machine would not see |
//! | `summary` | reads the files: their digests, and what `check` wants to know |
//! | `python` | keeps compiled modules valid, although files do not keep their times |
//! | `directory` | gives the units of a directory the digests of their manifests |
//! | `changes` | how the files of two versions differ |
//! | `download` | writes the files of a version to a directory |

mod addons;
mod assets;
mod changes;
mod directory;
mod download;

mod excludes;
pub(crate) mod git_ignored;
mod mounts;
mod own_files;
mod postgres_version;
mod python;
mod scan;
mod summary;
mod warnings;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use client::{Client, UploadProgress};
use model::content::Digest;
use model::files::{
    Manifest, files_version, manifests, named_paths, shipped_project, with_files_version,
};
use model::requirements::check_named_paths;
use model::resources::format_size;
use quadlet::{BuildContext, IMAGE_DIRECTORY, Quadlet};
use tempfile::TempPath;
use terminal::output;
use unitfile::{UnitFile, UnitName};

use crate::local_file::{self, MAX_SOURCE_BYTES};
pub use changes::describe_changes;
pub use directory::DirectoryFiles;
pub(crate) use directory::{UnitFiles, is_added_drop_in, is_drop_in_directory};
pub use download::download;
pub(crate) use download::read_manifest;
pub(crate) use excludes::Excludes;
pub(crate) use own_files::{OTHERS_MAY_READ, OwnFile};
use scan::Selection;
pub(crate) use summary::FileType;
use summary::Summaries;

/// The number of characters of the progress bar.
const BAR_WIDTH: usize = 24;

/// The files of one version, on this computer.
#[derive(Debug)]
pub struct LocalTree {
    pub(crate) manifest: Manifest,
    /// The digest of the manifest.
    pub(crate) digest: Digest,
    /// The programs and private keys, by their paths in the manifest.
    pub(crate) types: BTreeMap<String, FileType>,
    /// The paths of the files that only their owner may read on this computer.
    private: Vec<String>,
    /// The keys and backups that were found among the files, by their paths on this computer.
    left_out: BTreeMap<PathBuf, OwnFile>,
    /// Where each content is.
    sources: HashMap<Digest, PathBuf>,
    /// Keeps the temporary files among `sources` from being deleted.
    _copies: Vec<Arc<TempPath>>,
}

impl LocalTree {
    /// A tree whose contents are known without reading them.
    pub(crate) fn new(manifest: Manifest, sources: HashMap<Digest, PathBuf>) -> LocalTree {
        LocalTree {
            digest: Digest::of(&manifest.to_bytes()),
            manifest,
            types: BTreeMap::new(),
            private: Vec::new(),
            left_out: BTreeMap::new(),
            sources,
            _copies: Vec::new(),
        }
    }

    /// The same files with further entries, whose contents the cluster has.
    fn with_manifest(&self, manifest: Manifest) -> LocalTree {
        LocalTree {
            types: self.types.clone(),
            private: self.private.clone(),
            left_out: self.left_out.clone(),
            _copies: self._copies.clone(),
            ..LocalTree::new(manifest, self.sources.clone())
        }
    }

    /// Whether a file that is to be sent contains these bytes.
    pub(crate) fn contains(&self, bytes: &[u8]) -> std::io::Result<bool> {
        let finder = memchr::memmem::Finder::new(bytes);
        for path in self.sources.values() {
            let (mut file, mut part) = (std::fs::File::open(path)?, Vec::new());
            while file.by_ref().take(1 << 20).read_to_end(&mut part)? > 0 {
                if finder.find(&part).is_some() {
                    return Ok(true);
                }
                // the bytes may begin at the end of this part
                part.drain(..part.len().saturating_sub(bytes.len()));
            }
        }
        Ok(false)
    }

    /// Reads an image that is in `directory`.
    pub(crate) fn of_image(directory: &Path) -> anyhow::Result<LocalTree> {
        let selection = Selection::new(directory, vec![IMAGE_DIRECTORY.to_owned()]);
        scan::scan(&selection, directory, &mut Summaries::default())
    }
}

/// The files that a command has read. It reads each of them once.
#[derive(Debug, Default)]
pub struct LocalTrees {
    trees: BTreeMap<Selection, Arc<LocalTree>>,
    /// The directory that is applied. Its `.fleetignore` also counts for units in sub-directories.
    top: Option<PathBuf>,
    summaries: Summaries,
}

impl LocalTrees {
    /// Reads the files of a unit file that is in `directory`.
    ///
    /// # Errors
    /// One cannot be read, or must not reach a machine.
    pub(crate) fn read(
        &mut self,
        directory: &Path,
        file: &UnitFile,
    ) -> anyhow::Result<Arc<LocalTree>> {
        let read =
            |path: &str| local_file::read_found(&directory.join(path), MAX_SOURCE_BYTES).ok();
        let context = Quadlet::of(file).map(|quadlet| BuildContext::read(&quadlet, read));
        let key = Selection {
            context: context.unwrap_or_default(),
            project: shipped_project(file).map(|path| directory.join(path)),
            ..Selection::new(directory, named_paths(file))
        };
        if let Some(tree) = self.trees.get(&key) {
            return Ok(Arc::clone(tree));
        }
        let top = self.top.as_deref().unwrap_or(directory);
        let tree = Arc::new(scan::scan(&key, top, &mut self.summaries)?);
        self.trees.insert(key, Arc::clone(&tree));
        Ok(tree)
    }

    /// Reads the image in `directory`, and returns the digest of its manifest.
    ///
    /// # Errors
    /// A layer cannot be read.
    pub fn read_image(&mut self, directory: &Path) -> anyhow::Result<Digest> {
        let key = Selection::new(directory, Vec::new());
        if !self.trees.contains_key(&key) {
            self.trees
                .insert(key.clone(), Arc::new(LocalTree::of_image(directory)?));
        }
        Ok(self.trees[&key].digest)
    }

    /// Whether `directory` has the files of this version of a unit, unchanged.
    pub fn has_version(&mut self, directory: &Path, file: &UnitFile) -> bool {
        let found = self.read(directory, file);
        found.is_ok_and(|tree| Some(tree.digest) == files_version(file))
    }

    /// Returns a unit file of `directory` with the digest of its files, if it names any.
    ///
    /// # Errors
    /// `Files=` is invalid, or a file cannot be read or must not reach a machine.
    pub fn pin(
        &mut self,
        unit: &UnitName,
        file: UnitFile,
        directory: &Path,
    ) -> anyhow::Result<UnitFile> {
        let paths = named_paths(&file);
        if paths.is_empty() {
            return Ok(file);
        }
        check_named_paths(unit, &paths)?;
        let tree = self.read(directory, &file)?;
        tree.warn_of_secrets(&unit.template().unwrap_or_else(|| unit.clone()), &[]);
        Ok(with_files_version(&file, tree.digest))
    }

    /// Sends what the cluster lacks for these unit files, as far as their files were read here.
    ///
    /// # Errors
    /// The cluster refuses the files, or one has changed since it was read.
    pub async fn upload<'a>(
        &self,
        client: &Client,
        units: impl IntoIterator<Item = &'a UnitFile>,
    ) -> anyhow::Result<()> {
        terminal::warnings::apply_cluster_policy(client).await;
        let mut needed: BTreeSet<Digest> = units.into_iter().flat_map(manifests).collect();
        let trees = self
            .trees
            .values()
            .filter(|tree| needed.remove(&tree.digest));
        upload(client, trees.map(|tree| &**tree).collect()).await
    }
}

/// Sends what the cluster lacks of these trees, with a progress bar.
///
/// # Errors
/// The cluster refuses the files, or one has changed since it was read.
pub async fn upload(client: &Client, trees: Vec<&LocalTree>) -> anyhow::Result<()> {
    let mut all_sent = 0;
    for tree in trees {
        let mut tree_sent = 0;
        let show = |progress: UploadProgress| {
            if let UploadProgress::Sending { sent, .. } = progress {
                tree_sent = tree_sent.max(sent);
            }
            output::set_status_line(&format_progress(&progress));
        };
        let path_of = |digest: &Digest| tree.sources.get(digest).cloned();
        let manifest = tree.manifest.to_bytes();
        let result = client.upload_files(&manifest, path_of, show).await;
        output::set_status_line("");
        result.context("Error sending files")?;
        all_sent += tree_sent;
    }
    if all_sent > 0 {
        output::eprint(&format!("Sent {} of files", format_bytes(all_sent)));
    }
    Ok(())
}

/// The status line of an upload.
pub fn format_progress(progress: &UploadProgress) -> String {
    match *progress {
        UploadProgress::Sending { sent, total } => format_bar("Sending files", sent, total),
        UploadProgress::Copying { copies, required } => {
            format!("Copying files: {copies} of {required} machines have them")
        }
    }
}

/// Formats a line such as `Sending files [######------] 50% of 200M`.
fn format_bar(title: &str, done: u64, total: u64) -> String {
    let part_of = |whole: u64| {
        (done.min(total) * whole)
            .checked_div(total)
            .unwrap_or(whole)
    };
    let bar = "#".repeat(part_of(BAR_WIDTH as u64) as usize);
    format!(
        "{title} [{bar:-<BAR_WIDTH$}] {}% of {}",
        part_of(100),
        format_bytes(total)
    )
}

fn format_bytes(bytes: u64) -> String {
    match bytes {
        1 => "1 byte".to_owned(),
        ..1024 => format!("{bytes} bytes"),
        _ => format_size(bytes),
    }
}
