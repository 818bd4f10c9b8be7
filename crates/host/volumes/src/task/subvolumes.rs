//! Takes snapshots of `live` together with the subvolumes that a program has created in it.
//!
//! A snapshot of btrfs has an empty placeholder for each of those. Here they become plain directories
//! that share their blocks, just as `VolumeMode=follow` copies them as plain directories.
//!
//! `live` is the subvolume with the data of a replicated volume.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use super::command::{run, sync};
use super::pool::{LIVE, PART_PREFIX, Pool};
use crate::files::visit_all;
use crate::place::SUBVOLUME_INODE;

/// The inode number of a placeholder.
const PLACEHOLDER_INODE: u64 = 2;

/// What a snapshot has of the subvolumes in `live`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Nested {
    /// The btrfs transaction in which each nested subvolume was captured, by subvolume ID.
    captured: BTreeMap<u64, u64>,
    /// Whether a copied file in the snapshot may have the same inode number as another file in
    /// `live`. Both continue from the same number: if that is 300, the first copy gets 300, and so
    /// does a file that the unit creates meanwhile. `btrfs send` would take such a pair for one
    /// file, so no difference to this snapshot may be sent.
    pub(super) shares_inodes: bool,
}

/// A line of `btrfs subvolume list`, such as `ID 256 gen 10 cgen 7 top level 5 path live`.
struct Subvolume {
    id: u64,
    /// The transaction of its latest change.
    changed: u64,
    /// The transaction that has created it.
    created: u64,
    path: String,
}

impl Subvolume {
    fn parse(line: &str) -> Option<Subvolume> {
        let (fields, path) = line.split_once(" path ")?;
        let mut numbers = fields.split(' ').filter_map(|field| field.parse().ok());
        Some(Subvolume {
            id: numbers.next()?,
            changed: numbers.next()?,
            created: numbers.next()?,
            path: path.to_owned(),
        })
    }

    fn is_nested(&self) -> bool {
        self.path
            .split_once('/')
            .is_some_and(|(top, _)| top == LIVE)
    }
}

/// The transaction that has created a subvolume; 0 if it is missing.
fn creation(list: &[Subvolume], path: &str) -> u64 {
    list.iter()
        .filter(|subvolume| subvolume.path == path)
        .map(|subvolume| subvolume.created)
        .min()
        .unwrap_or(0)
}

impl Pool {
    fn list(&self) -> Result<Vec<Subvolume>> {
        let list = run!("btrfs", "subvolume", "list", "-c", self.path(""))?;
        Ok(list.lines().filter_map(Subvolume::parse).collect())
    }

    /// Whether `live` or a subvolume in it has changed since the snapshot `name`, for which
    /// [`capture`](Self::capture) has returned `nested`. Only changes on the disk count.
    pub(super) fn differs_from(&self, name: &str, nested: &Nested) -> Result<bool> {
        let list = self.list()?;
        let live = list
            .iter()
            .filter(|subvolume| subvolume.path == LIVE)
            .map(|subvolume| subvolume.changed)
            .max();
        let has_live_changed = live.is_none_or(|changed| changed > creation(&list, name));
        let is_new_or_changed = |subvolume: &Subvolume| {
            let captured = nested.captured.get(&subvolume.id);
            captured.is_none_or(|captured| subvolume.changed > *captured)
        };
        let mut in_live = list.iter().filter(|subvolume| subvolume.is_nested());
        Ok(has_live_changed || in_live.any(is_new_or_changed))
    }

    /// Takes a read-only snapshot of `live` with all that is in it.
    pub(super) fn capture(&self, name: &str) -> Result<Nested> {
        let target = self.path(name);
        run!(
            "btrfs",
            "subvolume",
            "snapshot",
            "-r",
            self.path(LIVE),
            &target
        )?;
        if !self.list()?.iter().any(Subvolume::is_nested) {
            return Ok(Nested::default());
        }
        // name the temporary subvolume by its purpose, because a backup and a replica may need a
        // snapshot at the same time
        let part = format!("{PART_PREFIX}{}", name.split('/').next().unwrap_or(name));
        let captured = self.fill_placeholders(&target, &part);
        self.delete(&part)?;
        if captured.is_err() {
            self.delete(name)?;
        }
        captured
    }

    /// Replaces each placeholder in the snapshot `target` with a copy of its subvolume. The copy is
    /// made from a temporary snapshot named `part`, so that its files are of one moment.
    fn fill_placeholders(&self, target: &Path, part: &str) -> Result<Nested> {
        run!("btrfs", "property", "set", "-ts", target, "ro", "false")?;
        let mut placeholders = directories_with(target, PLACEHOLDER_INODE)?;
        let mut nested = Nested::default();
        let mut lowest_copied_inode = u64::MAX;
        while let Some(path) = placeholders.pop() {
            let (source, copy) = (self.path(LIVE).join(&path), target.join(&path));
            let inode = fs::symlink_metadata(&source).map_or(0, |metadata| metadata.ino());
            if inode == PLACEHOLDER_INODE {
                // leave a placeholder that `live` has too, as in a snapshot that the program has
                // taken
                continue;
            }
            ensure!(
                inode == SUBVOLUME_INODE,
                "the subvolume {path:?} was removed during a snapshot"
            );
            let id = run!("btrfs", "inspect-internal", "rootid", &source)?;
            self.delete(part)?;
            run!(
                "btrfs",
                "subvolume",
                "snapshot",
                "-r",
                source,
                self.path(part)
            )?;
            nested
                .captured
                .insert(id.trim().parse()?, creation(&self.list()?, part));
            fs::remove_dir(&copy)?;
            run!("cp", "-aT", "--reflink=auto", self.path(part), &copy)?;
            lowest_copied_inode = lowest_copied_inode.min(fs::metadata(copy)?.ino());
            let inner = directories_with(&self.path(part), PLACEHOLDER_INODE)?;
            placeholders.extend(inner.iter().map(|relative| path.join(relative)));
        }
        sync(target)?;
        run!("btrfs", "property", "set", "-ts", target, "ro", "true")?;
        nested.shares_inodes = self.next_inode(part)? > lowest_copied_inode;
        Ok(nested)
    }

    /// Returns the number after the highest inode of `live`, by creating a file in a temporary
    /// snapshot named `part`.
    fn next_inode(&self, part: &str) -> Result<u64> {
        self.delete(part)?;
        run!(
            "btrfs",
            "subvolume",
            "snapshot",
            self.path(LIVE),
            self.path(part)
        )?;
        let probe = fs::File::create_new(self.path(part).join(crate::random_text(16)?))?;
        Ok(probe.metadata()?.ino())
    }

    /// Deletes a subvolume with those in it, if it exists.
    pub(super) fn delete(&self, name: &str) -> Result<()> {
        let path = self.path(name);
        if !path.exists() || run!("btrfs", "subvolume", "delete", &path).is_ok() {
            return Ok(());
        }
        let all = Vec::from_iter(
            directories_with(&path, SUBVOLUME_INODE)?
                .iter()
                .map(|relative| path.join(relative)),
        );
        for subvolume in &all {
            // ignore a failure: the deletion below reports what is wrong
            let _ = run!("btrfs", "property", "set", "-ts", subvolume, "ro", "false");
        }
        all.iter()
            .rev()
            .try_for_each(|subvolume| run!("btrfs", "subvolume", "delete", subvolume).map(drop))
    }
}

/// The directories with an inode number, relative to `root`, the outer ones first.
fn directories_with(root: &Path, inode: u64) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    visit_all(root, |path, metadata| {
        if metadata.is_dir() && metadata.ino() == inode {
            all.extend(path.strip_prefix(root).map(Path::to_owned));
        }
        Ok(())
    })?;
    Ok(all)
}
