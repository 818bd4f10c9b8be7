//! Lets files keep the names of their owners on a machine that has other numbers for them.
//!
//! rsync does that for a volume that follows its unit. Snapshots and backups have only the numbers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::unistd::{Group, User};
use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use serde::{Deserialize, Serialize};

use super::command::run;
use crate::files::visit_all;

const ACLS: [&str; 2] = ["system.posix_acl_access", "system.posix_acl_default"];

/// The tags of an ACL's entries for a named user and a named group.
const ACL_USER: u8 = 2;
const ACL_GROUP: u8 = 8;

const SET_ID_BITS: u32 = 0o6000;
const CAPABILITIES: &str = "security.capability";

/// The kernel's limit for the size of an extended attribute.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;

/// The numbers that users and groups have on one machine.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Owners {
    users: BTreeMap<String, u32>,
    groups: BTreeMap<String, u32>,
}

/// The numbers of users and groups that change.
struct Renumbering {
    users: BTreeMap<u32, u32>,
    groups: BTreeMap<u32, u32>,
}

impl Owners {
    /// The machine's local accounts, and the owner of a directory. It reads no file of the volume.
    pub(super) fn of_machine(directory: &Path) -> Result<Owners> {
        let read = |path| {
            let text = fs::read(path).unwrap_or_default();
            Vec::from_iter(String::from_utf8_lossy(&text).lines().filter_map(|line| {
                let mut fields = line.split(':');
                Some((
                    fields.next()?.to_owned(),
                    fields.nth(1)?.parse::<u32>().ok()?,
                ))
            }))
        };
        let top = fs::metadata(directory)?;
        let mut owners = Owners::named([top.uid()].into(), [top.gid()].into());
        owners.users.extend(read("/etc/passwd"));
        owners.groups.extend(read("/etc/group"));
        Ok(owners)
    }

    /// The owners of the files in a directory, and those that their ACLs name.
    pub(super) fn of_directory(directory: &Path) -> Result<Owners> {
        let (mut users, mut groups) = (BTreeSet::new(), BTreeSet::new());
        visit_all(directory, |path, metadata| {
            users.insert(metadata.uid());
            groups.insert(metadata.gid());
            for mut acl in ACLS.iter().filter_map(|name| attribute(path, name)) {
                users.extend(acl_ids(&mut acl, ACL_USER).map(|id| u32::from_le_bytes(*id)));
                groups.extend(acl_ids(&mut acl, ACL_GROUP).map(|id| u32::from_le_bytes(*id)));
            }
            Ok(())
        })?;
        Ok(Owners::named(users, groups))
    }

    fn named(users: BTreeSet<u32>, groups: BTreeSet<u32>) -> Owners {
        let user = |id: u32| Some((User::from_uid(id.into()).ok()??.name, id));
        let group = |id: u32| Some((Group::from_gid(id.into()).ok()??.name, id));
        Owners {
            users: users.into_iter().filter_map(user).collect(),
            groups: groups.into_iter().filter_map(group).collect(),
        }
    }

    /// Gives the files in a directory this machine's numbers. An owner whose name it lacks keeps its
    /// number. No program may use the directory, and an interrupted call must not be repeated on it.
    pub(super) fn apply(&self, directory: &Path) -> Result<()> {
        let changes = |there: &BTreeMap<String, u32>, here: fn(&str) -> Option<u32>| {
            let pairs = there
                .iter()
                .filter_map(|(name, id)| Some((*id, here(name)?)));
            pairs
                .filter(|(from, to)| from != to && *from != 0)
                .collect()
        };
        let renumbering = Renumbering {
            users: changes(&self.users, |name| {
                Some(User::from_name(name).ok()??.uid.into())
            }),
            groups: changes(&self.groups, |name| {
                Some(Group::from_name(name).ok()??.gid.into())
            }),
        };
        if renumbering.users.is_empty() && renumbering.groups.is_empty() {
            return Ok(());
        }
        // change a file with several hard links only once, because two users may have swapped
        // numbers
        let mut linked = HashSet::new();
        let mut set_id: BTreeMap<_, Vec<PathBuf>> = BTreeMap::new();
        let changed = visit_all(directory, |path, metadata| {
            // each subvolume of btrfs is a device with its own inode numbers
            let inode = (metadata.dev(), metadata.ino());
            if metadata.is_file() && metadata.mode() & SET_ID_BITS != 0 {
                set_id.entry(inode).or_default().push(path.to_owned());
            }
            let is_new = metadata.nlink() < 2 || linked.insert(inode);
            if is_new {
                renumbering.apply(path, metadata)
            } else {
                Ok(())
            }
        });
        changed.with_context(|| format!("cannot change the owners in {}", directory.display()))?;
        set_id.values().try_for_each(|names| renew_inode(names))
    }
}

impl Renumbering {
    fn apply(&self, path: &Path, metadata: &Metadata) -> io::Result<()> {
        let (user, group) = (
            self.users.get(&metadata.uid()),
            self.groups.get(&metadata.gid()),
        );
        if user.or(group).is_some() {
            // restore capabilities and set-ID bits afterwards, because the kernel clears them when
            // the owner changes
            let capabilities = attribute(path, CAPABILITIES);
            lchown(path, user.copied(), group.copied())?;
            if !metadata.is_symlink() {
                fs::set_permissions(path, metadata.permissions())?;
            }
            if let Some(value) = capabilities {
                lsetxattr(path, CAPABILITIES, &value, XattrFlags::empty())?;
            }
        }
        for (name, mut acl) in ACLS
            .into_iter()
            .filter_map(|name| Some((name, attribute(path, name)?)))
        {
            for (tag, changes) in [(ACL_USER, &self.users), (ACL_GROUP, &self.groups)] {
                for id in acl_ids(&mut acl, tag) {
                    *id = changes
                        .get(&u32::from_le_bytes(*id))
                        .map_or(*id, |new_id| new_id.to_le_bytes());
                }
            }
            lsetxattr(path, name, &acl, XattrFlags::empty())?;
        }
        Ok(())
    }
}

/// Replaces a file, given all its names, with a copy. For a file that a replica already has,
/// `btrfs send` sends the new owner without the mode, and the replica would lose the set-ID bits.
fn renew_inode(names: &[PathBuf]) -> Result<()> {
    let copy = names[0].with_file_name(crate::random_text(16)?);
    run!("cp", "-aT", "--reflink=auto", &names[0], &copy)?;
    for name in names {
        fs::remove_file(name).and_then(|()| fs::hard_link(&copy, name))?;
    }
    Ok(fs::remove_file(copy)?)
}

fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = Vec::with_capacity(MAX_ATTRIBUTE_BYTES);
    lgetxattr(path, name, spare_capacity(&mut value)).ok()?;
    Some(value)
}

/// Returns the IDs in those entries of an ACL that have `tag`. An ACL has a version of four bytes,
/// and entries of eight: a tag, permissions, and an ID.
fn acl_ids(acl: &mut [u8], tag: u8) -> impl Iterator<Item = &mut [u8; 4]> {
    let entries = acl.get_mut(4..).unwrap_or_default().chunks_exact_mut(8);
    entries
        .filter(move |entry| entry[0] == tag)
        .filter_map(|entry| entry.last_chunk_mut())
}
