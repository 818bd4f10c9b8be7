//! Describes how the files of two versions differ, for `fleetctl diff`.

use std::collections::{BTreeSet, HashMap};

use client::Client;
use model::content::{Content, Digest, Part};
use model::files::{Difference, Entry, Manifest};
use unit_directory::hunks;

use super::download::read_manifest;

/// How many paths of one unit are shown.
const MAX_PATHS: usize = 100;
/// The lines of larger files are not compared.
const MAX_TEXT_BYTES: u64 = 256 << 10;

/// Returns the lines that differ in the text files of two manifests, and a line for each other change.
/// The lines are left out if `printed` has the two contents: several units may have one file.
///
/// # Errors
/// The cluster does not have the files.
pub async fn describe_changes(
    client: &Client,
    unit: &str,
    [from, to]: [Option<Digest>; 2],
    printed: &mut BTreeSet<[Content; 2]>,
) -> anyhow::Result<String> {
    let read = async |digest| match digest {
        Some(digest) => read_manifest(client, digest).await,
        None => Ok(Manifest::default()),
    };
    let (old, new) = (read(from).await?, read(to).await?);
    let differences = old.differences(&new);
    let (shown, others) = differences.split_at(differences.len().min(MAX_PATHS));
    let compared: Vec<[Content; 2]> = shown.iter().filter_map(compared_contents).collect();
    let mut bytes: HashMap<Digest, Vec<u8>> = HashMap::new();
    for (side, manifest) in [from, to].into_iter().enumerate() {
        let mut contents: BTreeSet<Content> = compared.iter().map(|pair| pair[side]).collect();
        contents.retain(|content| !bytes.contains_key(&content.digest));
        let keep = |part: Part<'_>| {
            let known = bytes.entry(part.content.digest).or_default();
            known.extend_from_slice(part.bytes);
            Ok(())
        };
        if let Some(manifest) = manifest {
            let contents = Vec::from_iter(contents);
            client.download_files(manifest, &contents, keep).await?;
        }
    }
    let text = |content: Content| {
        let text = str::from_utf8(bytes.get(&content.digest)?).ok();
        text.filter(|text| !text.contains('\0'))
    };
    let describe = |difference: &Difference<'_>| {
        let path = difference.path;
        let contents = compared_contents(difference).filter(|pair| printed.insert(*pair));
        match contents.map(|contents| contents.map(text)) {
            Some([Some(old), Some(new)]) => format!(
                "--- {path}\tfile of {unit}\n+++ {path}\tfile of {unit}\n{}",
                hunks(old, new)
            ),
            _ => format!("Files of {unit}: {difference}\n"),
        }
    };
    let mut description: String = shown.iter().map(describe).collect();
    if !others.is_empty() {
        description += &format!("Files of {unit}: {} more differ\n", others.len());
    }
    Ok(description)
}

/// The old and the new content of a file that has changed, if both are small.
fn compared_contents(difference: &Difference<'_>) -> Option<[Content; 2]> {
    let small = |entry: Option<&Entry>| {
        entry?
            .content()
            .filter(|content| content.size <= MAX_TEXT_BYTES)
    };
    let (old, new) = (small(difference.old)?, small(difference.new)?);
    (old != new).then_some([old, new])
}
