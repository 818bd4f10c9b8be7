//! Takes snapshots of `live` together with the subvolumes that a program has created in it.
//!
//! A snapshot of btrfs has an empty placeholder for each of those. Here they become plain directories
//! that share their blocks, as they do in a volume that follows its unit.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::command::{run, sync};
use super::pool::{LIVE, Pool};
use crate::files::visit_all;
use crate::place::SUBVOLUME_INODE;

/// The inode number of a placeholder.
const PLACEHOLDER_INODE: u64 = 2;

/// The output of `btrfs subvolume list`: lines such as `ID 256 gen 10 cgen 7 top level 5 path live`.
struct Listing(String);

impl Listing {
    /// The sum of a field of the subvolumes with the selected paths.
    fn sum(&self, name: &str, is_selected: impl Fn(&str) -> bool) -> u64 {
        let lines = self.0.lines().filter_map(|it| it.split_once(" path "));
        let field = |(fields, _): (&str, &str)| {
            fields
                .split(' ')
                .skip_while(|it| *it != name)
                .nth(1)?
                .parse()
                .ok()
        };
        lines
            .filter(|it| is_selected(it.1))
            .filter_map(field)
            .fold(0, u64::saturating_add)
    }

    /// A number that changes with each write to a subvolume in `live`; 0 if there is none.
    fn nested_changes(&self) -> u64 {
        self.sum("gen", |it| it != LIVE && Path::new(it).starts_with(LIVE))
    }
}

impl Pool {
    fn list(&self) -> Result<Listing> {
        run!("btrfs", "subvolume", "list", "-c", self.path("")).map(Listing)
    }

    /// Whether `live` has changed since the call of [`capture`](Self::capture) with this name and this
    /// result. Only changes on the disk count.
    pub(super) fn differs_from(&self, name: &str, nested_changes: u64) -> Result<bool> {
        let list = self.list()?;
        let changed = list.sum("gen", |it| it == LIVE);
        Ok(changed == 0
            || changed > list.sum("cgen", |it| it == name)
            || list.nested_changes() != nested_changes)
    }

    /// Takes a read-only snapshot of `live` with all that is in it.
    pub(super) fn capture(&self, name: &str) -> Result<u64> {
        let target = self.path(name);
        run!(
            "btrfs",
            "subvolume",
            "snapshot",
            "-r",
            self.path(LIVE),
            &target
        )?;
        if self.list()?.nested_changes() == 0 {
            return Ok(0);
        }
        // a backup and a replica may need a snapshot at the same time
        let part = format!("part-of-{}", name.split('/').next().unwrap_or(name));
        let captured = self.fill_placeholders(&target, &part);
        self.delete(&part)?;
        if captured.is_err() {
            self.delete(name)?;
        }
        captured
    }

    fn fill_placeholders(&self, target: &Path, part: &str) -> Result<u64> {
        run!("btrfs", "property", "set", "-ts", target, "ro", "false")?;
        let (mut open, mut changes) = (directories_with(target, PLACEHOLDER_INODE)?, 0);
        while let Some(path) = open.pop() {
            let (source, copy) = (self.path(LIVE).join(&path), target.join(&path));
            let inode = fs::symlink_metadata(&source).map_or(0, |it| it.ino());
            if inode == PLACEHOLDER_INODE {
                // the program's own snapshots have placeholders too
                continue;
            }
            ensure!(
                inode == SUBVOLUME_INODE,
                "the subvolume {path:?} was removed during a snapshot"
            );
            self.delete(part)?;
            run!(
                "btrfs",
                "subvolume",
                "snapshot",
                "-r",
                source,
                self.path(part)
            )?;
            changes += self.list()?.sum("cgen", |it| it == part);
            fs::remove_dir(&copy)?;
            run!("cp", "-aT", "--reflink=auto", self.path(part), copy)?;
            let inner = directories_with(&self.path(part), PLACEHOLDER_INODE)?;
            open.extend(inner.iter().map(|it| path.join(it)));
        }
        sync(target)?;
        run!("btrfs", "property", "set", "-ts", target, "ro", "true")?;
        Ok(changes)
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
                .map(|it| path.join(it)),
        );
        for subvolume in &all {
            // the deletion says what is wrong
            let _ = run!("btrfs", "property", "set", "-ts", subvolume, "ro", "false");
        }
        all.iter()
            .rev()
            .try_for_each(|it| run!("btrfs", "subvolume", "delete", it).map(drop))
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
