//! Writes the files of a version from a cluster to a directory.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context;
use client::Client;
use model::content::{Content, Digest, Part};
use model::files::{Entry, Manifest};
use terminal::output;

use super::{LocalTree, format_bar};

/// Gets a manifest from the cluster.
///
/// # Errors
/// The cluster does not have it.
pub(crate) async fn read_manifest(client: &Client, digest: Digest) -> anyhow::Result<Manifest> {
    Ok(Manifest::parse(&client.manifest(digest).await?)?)
}

/// Writes the files of a manifest to an empty directory, with a progress bar.
///
/// # Errors
/// The cluster does not have them, or they cannot be written.
pub async fn download(
    client: &Client,
    digest: Digest,
    directory: &Path,
) -> anyhow::Result<LocalTree> {
    let manifest = read_manifest(client, digest).await?;
    let (mut contents, mut sources) = (Vec::new(), HashMap::new());
    for (name, entry) in manifest.entries() {
        let path = directory.join(name);
        match entry {
            Entry::Directory => fs::create_dir(&path).with_context(cannot_write(&path))?,
            Entry::File { content, .. } if !sources.contains_key(&content.digest) => {
                contents.push(*content);
                sources.insert(content.digest, path);
            }
            Entry::File { .. } | Entry::Link(_) => {}
        }
    }
    write_contents(client, digest, &contents, &sources).await?;
    for (name, entry) in manifest.entries() {
        let path = directory.join(name);
        complete(&path, entry, &sources).with_context(cannot_write(&path))?;
    }
    Ok(LocalTree {
        manifest,
        digest,
        types: BTreeMap::new(),
        private: Vec::new(),
        left_out: BTreeMap::new(),
        sources,
        _copies: Vec::new(),
    })
}

/// Writes each content to one of its paths.
async fn write_contents(
    client: &Client,
    manifest: Digest,
    contents: &[Content],
    paths: &HashMap<Digest, PathBuf>,
) -> anyhow::Result<()> {
    let total = contents.iter().map(|content| content.size).sum();
    let (mut open, mut received) = (None, 0);
    let write = |part: Part<'_>| {
        let path = paths.get(&part.content.digest);
        let path = path.ok_or_else(|| io::Error::other("the server has sent another file"))?;
        let mut file = match open.take().filter(|_| part.offset > 0) {
            Some(file) => file,
            None => File::create(path)?,
        };
        file.write_all(part.bytes)?;
        open = Some(file);
        received += part.bytes.len() as u64;
        output::set_status_line(&format_bar("Receiving files", received, total));
        Ok(())
    };
    let result = client.download_files(manifest, contents, write).await;
    output::set_status_line("");
    Ok(result?)
}

/// Creates a link or a further file with the same content, and sets the permissions of a file.
fn complete(path: &Path, entry: &Entry, sources: &HashMap<Digest, PathBuf>) -> io::Result<()> {
    match entry {
        Entry::Directory => Ok(()),
        Entry::Link(target) => symlink(target, path),
        Entry::File {
            content,
            executable,
        } => {
            if let Some(source) = sources
                .get(&content.digest)
                .filter(|written| *written != path)
            {
                fs::copy(source, path)?;
            }
            let mode = if *executable { 0o755 } else { 0o644 };
            fs::set_permissions(path, Permissions::from_mode(mode))
        }
    }
}

fn cannot_write(path: &Path) -> impl Fn() -> String + '_ {
    move || format!("cannot write {path:?}")
}
