//! Gives the units of a directory the digests of their manifests.
//!
//! A manifest lists the files that a unit ships with `Files=`. Its digest goes into a generated
//! drop-in that sorts after all others. As in systemd, the drop-in of an instance replaces the
//! template's drop-in of the same name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::Client;
use model::content::Digest;
use model::files::{DIRECTORY, named_paths};
use model::requirements::{FILES, FILES_VERSION, PROJECT, SECTION, check_named_paths};
use unit_directory::{FileKind, SourceFile, UnitDirectory};
use unitfile::{UnitFile, UnitName};

use super::postgres_version::{self, DECLARATION, Pin};
use super::{LocalTree, LocalTrees, addons};

const DROP_IN: &str = "~fleet-files.conf";

/// The files that the units of a directory name.
#[derive(Debug, Default)]
pub struct DirectoryFiles {
    /// The units that have a unit file or drop-ins of their own. Empty if none has to do with files.
    pub(crate) units: BTreeMap<UnitName, UnitFiles>,
}

/// A unit with its files.
#[derive(Debug)]
pub(crate) struct UnitFiles {
    /// The unit file with its drop-ins.
    pub(crate) file: UnitFile,
    /// None if the unit names no files.
    pub(crate) tree: Option<anyhow::Result<Arc<LocalTree>>>,
    /// The version of PostgreSQL, if the unit needs one and its file lacks it.
    pub(crate) postgres: Option<Pin>,
}

impl DirectoryFiles {
    /// Reads the files that the units of a directory name, and takes them out of `sources`. Adds the
    /// drop-ins with their digests. [`check`](crate::check::check) reports the errors.
    pub async fn pin(
        client: &Client,
        root: &Path,
        sources: &mut Vec<SourceFile>,
    ) -> DirectoryFiles {
        let mut found = DirectoryFiles::default();
        let may_name_files = |source: &SourceFile| {
            let text = unitfile::decode_lossy(&source.content);
            [FILES, PROJECT, DIRECTORY]
                .iter()
                .any(|word| text.contains(word))
        };
        if !sources.iter().any(may_name_files) {
            return found;
        }
        let Ok(directory) = UnitDirectory::new(sources) else {
            return found;
        };
        let mut trees = LocalTrees {
            top: Some(root.to_owned()),
            ..LocalTrees::default()
        };
        let mut shipped_paths = BTreeSet::new();
        let mut databases: BTreeMap<PathBuf, Vec<UnitName>> = BTreeMap::new();
        for (name, parent) in units_with_directories(sources) {
            let Ok(Some(file)) = directory.unit_file(&name) else {
                continue;
            };
            let paths = named_paths(&file);
            if check_named_paths(&name, &paths).is_ok() {
                shipped_paths.extend(paths.iter().map(|path| parent.join(path)));
                if paths.iter().any(|path| path == addons::POSTGRES) {
                    shipped_paths.insert(parent.join(DECLARATION));
                    databases
                        .entry(parent.clone())
                        .or_default()
                        .push(name.clone());
                }
                let tree = match (!paths.is_empty()).then(|| trees.read(&root.join(parent), &file))
                {
                    Some(Ok(tree)) => {
                        Some(Ok(super::assets::keep(client, &name, &file, tree).await))
                    }
                    other => other,
                };
                let postgres = None;
                found.units.insert(
                    name,
                    UnitFiles {
                        file,
                        tree,
                        postgres,
                    },
                );
            }
        }
        for (parent, names) in databases {
            found.pin_postgres(client, &root.join(parent), &names).await;
        }
        sources.retain(|source| {
            let is_shipped = source.kind == FileKind::Other
                && source
                    .path
                    .ancestors()
                    .any(|parent| shipped_paths.contains(parent));
            !is_shipped
        });
        sources.extend(found.units.keys().filter_map(|name| found.drop_in(name)));
        found
    }

    /// Gives the units of one directory the same version of PostgreSQL.
    async fn pin_postgres(&mut self, client: &Client, directory: &Path, names: &[UnitName]) {
        let files = Vec::from_iter(names.iter().map(|name| (name, &self.units[name].file)));
        let chosen = postgres_version::choose(client, directory, &files).await;
        let units = self
            .units
            .iter_mut()
            .filter(|(name, _)| names.contains(name));
        for (_, unit) in units {
            match &chosen {
                Ok(pin) => unit.postgres = pin.filter(|pin| Pin::of(&unit.file) != Some(*pin)),
                Err(error) => unit.tree = Some(Err(anyhow::anyhow!("{error:#}"))),
            }
        }
    }

    /// Sends what the cluster lacks.
    ///
    /// # Errors
    /// The cluster refuses the files, or one has changed since it was read.
    pub async fn upload(&self, client: &Client) -> anyhow::Result<()> {
        let trees = self.units.values();
        let trees = trees.filter_map(|unit| unit.tree.as_ref()?.as_deref().ok());
        let by_digest: BTreeMap<Digest, &LocalTree> =
            trees.map(|tree| (tree.digest, tree)).collect();
        super::upload(client, by_digest.into_values().collect()).await
    }

    /// The drop-in with the digest of a unit's files. An instance without files gets one that only
    /// clears its template's digest. Other units without files get none.
    fn drop_in(&self, name: &UnitName) -> Option<SourceFile> {
        let digest = |name: &UnitName| match self.units.get(name)?.tree.as_ref()? {
            Ok(tree) => Some(tree.digest),
            // a dummy digest lets the other checks proceed
            Err(_) => Some(Digest::of(&[])),
        };
        let own = digest(name);
        let inherited = name.template().and_then(|template| digest(&template));
        if own.is_none() && inherited.is_none() {
            return None;
        }
        let postgres = self.units.get(name)?.postgres.map(Pin::sections);
        let mut text = postgres.unwrap_or_default() + &format!("[{SECTION}]\n{FILES_VERSION}=\n");
        if let Some(digest) = own {
            text += &format!("{FILES_VERSION}={digest}\n");
        }
        let file = SourceFile::new(format!("{name}.d/{DROP_IN}").into()).ok()?;
        let content = text.into_bytes();
        Some(SourceFile { content, ..file })
    }
}

/// Whether [`DirectoryFiles::pin`] has added a file.
pub(crate) fn is_added_drop_in(source: &SourceFile) -> bool {
    source.path.ends_with(DROP_IN)
}

/// Whether a path has the name of a directory with drop-ins.
pub(crate) fn is_drop_in_directory(path: &Path) -> bool {
    let file = SourceFile::new(path.join(DROP_IN));
    file.is_ok_and(|file| {
        matches!(file.kind, FileKind::DropIn { .. }) || unit_directory::is_quadlet_source(&file)
    })
}

/// The units with a file or drop-ins of their own, each with the directory of its unit file.
fn units_with_directories(sources: &[SourceFile]) -> BTreeMap<UnitName, PathBuf> {
    let mut files: BTreeMap<&UnitName, &SourceFile> = BTreeMap::new();
    let mut names = BTreeSet::new();
    for source in sources {
        match &source.kind {
            FileKind::Unit(name) => {
                files.insert(name, source);
                names.insert(name.clone());
            }
            FileKind::DropIn { target, .. } => names.extend(UnitName::parse(target)),
            FileKind::Credential(_) | FileKind::Other => {}
        }
    }
    let with_directory = |name: UnitName| {
        let own = *files.get(&name).or_else(|| files.get(&name.template()?))?;
        let linked = own
            .link_target
            .as_ref()
            .and_then(|target| files.get(target));
        Some((name, linked.unwrap_or(&own).path.parent()?.to_owned()))
    };
    names.into_iter().filter_map(with_directory).collect()
}
