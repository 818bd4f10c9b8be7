//! Adds the assets of the previous release to a shipped project, for the pages that were loaded before.
//!
//! Each added file is also listed below [`KEPT`]. That tells it from the project's own files, so an
//! asset lasts until a release removes further assets.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::Client;
use model::files::{Entry, Manifest, PROJECT_PATH, files_version, shipped_project};
use unitfile::{UnitFile, UnitName};

use super::{LocalTree, read_manifest};
use crate::quadlets::BUILD_SECTION;

const KEPT: &str = "app/.previous-assets";

/// Returns the tree of a unit with the assets of the version that the cluster has.
pub(super) async fn keep(
    client: &Client,
    unit: &UnitName,
    file: &UnitFile,
    tree: Arc<LocalTree>,
) -> Arc<LocalTree> {
    let named = file
        .values(BUILD_SECTION, "Assets")
        .filter(|it| !it.is_empty());
    let directories =
        Vec::from_iter(named.map(|it| format!("{PROJECT_PATH}/{}/", it.trim_matches('/'))));
    // an export has the assets already
    if directories.is_empty()
        || shipped_project(file).is_none()
        || tree.manifest.entries().contains_key(KEPT)
    {
        return tree;
    }
    let extended = async {
        let stored = client
            .unit(&client.namespace().qualify(unit.as_str()))
            .await
            .ok()??;
        let previous = read_manifest(client, files_version(&client::unit_file(&stored).ok()?)?);
        let entries = with_previous(&tree.manifest, &previous.await.ok()?, &directories);
        Some(Arc::new(tree.with_manifest(Manifest::new(entries).ok()?)))
    };
    extended.await.unwrap_or(tree)
}

fn with_previous(
    new: &Manifest,
    previous: &Manifest,
    directories: &[String],
) -> BTreeMap<String, Entry> {
    let (mut entries, previous) = (new.entries().clone(), previous.entries());
    // a hidden file is a manifest of the assets, of which a program expects only one
    let is_asset = |path: &str| {
        directories
            .iter()
            .any(|it| path.strip_prefix(it).is_some_and(|it| !it.starts_with('.')))
    };
    let missing = previous.iter().filter(|(path, entry)| {
        entry.content().is_some() && is_asset(path) && !entries.contains_key(*path)
    });
    let (kept, removed): (Vec<_>, Vec<_>) =
        missing.partition(|(path, _)| previous.contains_key(&format!("{KEPT}/{path}")));
    for (path, entry) in if removed.is_empty() { kept } else { removed } {
        for path in [path.clone(), format!("{KEPT}/{path}")] {
            for (end, _) in path.match_indices('/') {
                entries
                    .entry(path[..end].to_owned())
                    .or_insert(Entry::Directory);
            }
            entries.insert(path, entry.clone());
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use model::content::{Content, Digest};

    use super::*;

    #[test]
    fn an_asset_lasts_until_further_assets_are_removed() {
        let release = |previous: &Manifest, name: &str| {
            let content = Content {
                digest: Digest::of(name.as_bytes()),
                size: 1,
            };
            let entries = [
                ("app".to_owned(), Entry::Directory),
                ("app/assets".to_owned(), Entry::Directory),
                (
                    format!("app/assets/{name}"),
                    Entry::File {
                        content,
                        executable: false,
                    },
                ),
            ];
            let new = Manifest::new(entries.into()).unwrap();
            Manifest::new(with_previous(&new, previous, &["app/assets/".to_owned()])).unwrap()
        };
        let assets = |manifest: &Manifest| {
            String::from_iter(
                manifest
                    .entries()
                    .keys()
                    .filter_map(|it| it.strip_prefix("app/assets/")),
            )
        };
        let second = release(&release(&Manifest::new(BTreeMap::new()).unwrap(), "a"), "b");
        assert_eq!(assets(&second), "ab");
        assert_eq!(release(&second, "b").to_bytes(), second.to_bytes());
        assert_eq!(assets(&release(&second, "c")), "bc");
    }
}
