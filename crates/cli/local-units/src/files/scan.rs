//! Lists the files that `Files=` names, and refuses what must not reach a machine.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use model::content::Digest;
use model::files::{Entry, Manifest, PROJECT_PATH, PathError, check_link, check_path};
use model::limits;
use quadlet::BuildContext;
use tempfile::{NamedTempFile, TempPath};
use unit_directory::CREDENTIALS;

use super::addons::{self, Addon};
use super::own_files::OTHERS_MAY_READ;
use super::summary::{FileType, ListedFile, Summaries};
use super::{Excludes, LocalTree};
use crate::local_file::cannot_read;

/// The set-user-ID and set-group-ID bits.
const SET_ID: u32 = 0o6000;
/// The only executable bit that git keeps.
const OWNER_MAY_EXECUTE: u32 = 0o100;

/// The names of files that have secrets, as a rule.
const WITH_SECRETS: [&str; 5] = [
    "/.envrc",
    "/.netrc",
    "/.pgpass",
    "/prod.env",
    "/production.env",
];

/// The entries of a manifest, before the files are read.
#[derive(Default)]
struct Listing {
    /// Directories and links.
    entries: BTreeMap<String, Entry>,
    files: Vec<ListedFile>,
    /// The paths of the files that only their owner may read on this computer.
    private: Vec<String>,
    /// The temporary files with the programs of add-ons.
    copies: Vec<Arc<TempPath>>,
}

/// What a unit wants to ship.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection {
    /// The directory of the unit file.
    pub(super) directory: PathBuf,
    /// Valid paths below it.
    pub(super) paths: Vec<String>,
    /// What the build of an image excludes. It has the default value for other units.
    pub(super) context: BuildContext,
    /// `Project=`.
    pub(super) project: Option<PathBuf>,
}

impl Selection {
    pub(super) fn new(directory: &Path, paths: Vec<String>) -> Selection {
        Selection {
            directory: directory.to_owned(),
            paths,
            ..Selection::default()
        }
    }
}

/// Reads the selected files. Leaves out Flotilla's own keys and backups, and refuses one that is named.
///
/// A link among the paths stands for its target. Links within the directories that they name stay links.
/// `top` is the directory that is applied, whose `.fleetignore` counts too.
pub(super) fn scan(
    selection: &Selection,
    top: &Path,
    summaries: &mut Summaries,
) -> anyhow::Result<LocalTree> {
    let Selection {
        directory,
        paths,
        context,
        project,
    } = selection;
    let mut excludes = Excludes::below(top);
    let root = fs::canonicalize(directory.join(".")).with_context(cannot_read("its directory"))?;
    let mut named: BTreeSet<&str> = paths.iter().map(String::as_str).collect();
    let mut listing = Listing::default();
    // Read the directory of `Project=`, unless there is a copy at `PROJECT_PATH`, as in an export.
    // The loop below lists such a copy like any other path.
    if let Some(project) = project
        && !root.join(PROJECT_PATH).exists()
    {
        named.remove(PROJECT_PATH);
        listing.add_project(project, top)?;
    }
    for path in &named {
        // a copy beside the unit file, as in an export, comes before fleetctl's own programs
        if let Some(addon) = addons::named(path).filter(|_| !root.join(path).exists()) {
            listing.add_addon(path, addon)?;
            continue;
        }
        let source = locate(&root, path)?;
        // With `Files=app app/dist`, the second path is usually listed already. If `.fleetignore`
        // has excluded it from `app`, naming it adds it.
        if listing.contains(path) || listing.is_below_link(path) {
            continue;
        }
        for parent in parents(path) {
            listing.entries.insert(parent.to_owned(), Entry::Directory);
        }
        listing.add_all(path, source, |path, is_directory| {
            Ok(context.excludes(path, is_directory)
                || excludes.excludes(&directory.join(path), is_directory)?)
        })?;
    }
    // replace Python's compiled modules with copies that stay valid on the machines
    let is_build_context = *context != BuildContext::default();
    if !is_build_context {
        summaries.adapt_modules(&mut listing.files)?;
    }
    summaries.read(&listing.files)?;
    listing.into_tree(summaries, &named)
}

/// Follows the links in a path that `Files=` names.
fn locate(root: &Path, path: &str) -> anyhow::Result<PathBuf> {
    let source = match fs::canonicalize(root.join(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && path.contains(['*', '?', '%']) => {
            bail!(
                "{path} does not exist; Files= takes no patterns or specifiers, but whole directories"
            )
        }
        source => source.with_context(cannot_read(path))?,
    };
    if !source.starts_with(root) || source == root {
        bail!("{path}: {}", PathError::LinkOutside);
    }
    let credentials = fs::canonicalize(root.join(CREDENTIALS));
    if credentials.is_ok_and(|secrets| source.starts_with(&secrets) || secrets.starts_with(&source))
    {
        bail!("{path} would publish credentials: every user can read files; use LoadCredential=");
    }
    Ok(source)
}

/// Returns `a` and `a/b` for `a/b/c`.
fn parents(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(move |(end, _)| &path[..end])
}

impl Listing {
    fn contains(&self, path: &str) -> bool {
        self.entries.contains_key(path) || self.files.iter().any(|file| file.path == path)
    }

    /// Whether a parent of `path` is listed as a link, which cannot have entries of its own.
    fn is_below_link(&self, path: &str) -> bool {
        parents(path).any(|parent| matches!(self.entries.get(parent), Some(Entry::Link(_))))
    }

    fn add_addon(&mut self, name: &str, addon: &Addon) -> io::Result<()> {
        let mut paths = Vec::new();
        for (path, text) in addon.files {
            let mut copy = NamedTempFile::new()?;
            copy.write_all(text.as_bytes())?;
            paths.push(format!("{name}/{path}"));
            self.files.push(ListedFile {
                path: format!("{name}/{path}"),
                source: copy.path().to_owned(),
                executable: text.starts_with("#!"),
            });
            self.copies.push(Arc::new(copy.into_temp_path()));
        }
        for (command, file) in addon.commands {
            let path = format!("{name}/bin/{command}");
            let link = Entry::Link(format!("../{file}"));
            self.entries.insert(path.clone(), link);
            paths.push(path);
        }
        let directories = paths.iter().flat_map(|path| parents(path));
        self.entries
            .extend(directories.map(|path| (path.to_owned(), Entry::Directory)));
        Ok(())
    }

    /// Adds the files of a project. Always leaves out `.git`, `.env`, and the applied directory
    /// `units` with its credentials, whatever `.fleetignore` says.
    fn add_project(&mut self, project: &Path, units: &Path) -> anyhow::Result<()> {
        let project =
            fs::canonicalize(project).with_context(cannot_read("the directory of Project="))?;
        let units = fs::canonicalize(units.join("."))?;
        let credentials = units.join(CREDENTIALS);
        if project.starts_with(&credentials) {
            bail!("Project= would publish credentials: every user can read files");
        }
        let mut excludes = Excludes::below(&project);
        self.add_all(PROJECT_PATH, project.clone(), |path, is_directory| {
            let source = project.join(Path::new(path).strip_prefix(PROJECT_PATH)?);
            let is_private = [&units, &credentials].contains(&&source)
                || [".git", ".env"].iter().any(|name| source.ends_with(name));
            Ok(is_private || excludes.excludes(&source, is_directory)?)
        })?;
        let unasked = self
            .files
            .iter()
            .filter(|file| !excludes.is_asked_for(&file.source));
        let paths = unasked.filter_map(|file| file.source.strip_prefix(&project).ok()?.to_str());
        super::git_ignored::warn(&project, paths, super::excludes::FILE_NAME);
        Ok(())
    }

    /// Adds a file, or a directory with all that it contains and that is not excluded.
    fn add_all(
        &mut self,
        named: &str,
        source: PathBuf,
        mut is_excluded: impl FnMut(&str, bool) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let mut open = vec![(named.to_owned(), source)];
        while let Some((path, source)) = open.pop() {
            let found = source.symlink_metadata().with_context(cannot_read(&path))?;
            if path != named && is_excluded(&path, found.is_dir())? {
                continue;
            }

            check_path(&path).with_context(|| path.clone())?;
            if found.is_dir() {
                open.extend(children(&path, &source)?);
                self.entries.insert(path, Entry::Directory);
            } else if found.is_symlink() {
                let target = fs::read_link(&source).with_context(cannot_read(&path))?;
                let target = target
                    .to_str()
                    .with_context(|| format!("{path}: the name is not valid UTF-8"))?;
                check_link(&path, target).with_context(|| path.clone())?;
                self.entries.insert(path, Entry::Link(target.to_owned()));
            } else {
                self.add_file(path, source, &found)?;
            }
            if self.entries.len() + self.files.len() + open.len() > limits::FILES.max {
                bail!(
                    "Files= names more than {} files, directories and links",
                    limits::FILES.max
                );
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: String, source: PathBuf, found: &Metadata) -> anyhow::Result<()> {
        if !found.is_file() {
            bail!(
                "{path} is a device, socket or named pipe; only files, directories and links travel"
            );
        }
        if found.mode() & SET_ID != 0 {
            bail!("{path} has the set-user-ID or set-group-ID bit; remove it with \"chmod ug-s\"");
        }
        limits::check_file(&path, found.len())?;
        let has_live_variables = WITH_SECRETS.iter().any(|name| path.ends_with(name));
        if found.mode() & OTHERS_MAY_READ == 0 || has_live_variables {
            self.private.push(path.clone());
        }
        self.files.push(ListedFile {
            path,
            source,
            executable: found.mode() & OWNER_MAY_EXECUTE != 0,
        });
        Ok(())
    }

    fn into_tree(
        mut self,
        summaries: &Summaries,
        named: &BTreeSet<&str>,
    ) -> anyhow::Result<LocalTree> {
        let mut left_out = BTreeMap::new();
        let (mut types, mut sources) = (BTreeMap::new(), HashMap::new());
        for file in self.files {
            let (content, file_type) = summaries.of(&file);
            if let Some(FileType::Own(own)) = file_type {
                let path = &file.path;
                if named.contains(path.as_str()) {
                    bail!("{path} is {own}, and every user can read files; use LoadCredential=");
                }
                self.private.retain(|private| private != path);
                left_out.insert(file.source, own);
                continue;
            }
            types.extend(file_type.map(|kind| (file.path.clone(), kind)));
            let entry = Entry::File {
                content,
                executable: file.executable,
            };
            self.entries.insert(file.path, entry);
            sources.insert(content.digest, file.source);
        }
        let manifest = Manifest::new(self.entries)?;
        let text = manifest.to_bytes();
        limits::MANIFEST.check(text.len())?;
        Ok(LocalTree {
            manifest,
            digest: Digest::of(&text),
            types,
            private: self.private,
            left_out,
            sources,
            _copies: summaries
                .modules
                .values()
                .cloned()
                .chain(self.copies)
                .collect(),
        })
    }
}

/// The entries of a directory in descending order, so that popping them yields ascending order.
fn children(path: &str, source: &Path) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let mut children = Vec::new();
    for entry in fs::read_dir(source).with_context(cannot_read(path))? {
        let entry = entry.with_context(cannot_read(path))?;
        let name = entry.file_name();
        let child = format!("{path}/{}", name.to_string_lossy());
        if name.to_str().is_none() {
            bail!("{child}: the name is not valid UTF-8");
        }
        children.push((child, entry.path()));
    }
    children.sort_unstable_by(|(one, _), (other, _)| other.cmp(one));
    Ok(children)
}
