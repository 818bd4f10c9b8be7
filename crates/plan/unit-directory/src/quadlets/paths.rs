//! The files that travel with a Quadlet, and the data that stays on its machine.
//!
//! A [`Member`] is one Quadlet of the applied directory. With `Volume=./conf:/etc/app:ro`, `conf`
//! *travels*: it is added to `Files=`, and each version replaces it. With `Volume=./db:/data` and
//! no files in `db`, that directory is *data*: it stays on the machine, and outlasts the versions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use model::files::named_paths;
use model::names::are_mentioned_in;
use model::requirements::{FILES, RESOLVE_NAMES, SECTION, instances};
use quadlet::{BuildContext, DATA_DIRECTORY, MountSource, Quadlet, QuadletKind, QuadletName, Used};
use unitfile::{UnitName, expand_specifiers};

use super::{Found, Member, Surroundings};
use crate::{CREDENTIALS, FileKind, SourceFile, instance};

/// The types of volumes whose content is not on the machine's disks.
const ELSEWHERE: [&str; 6] = ["ceph", "cifs", "glusterfs", "nfs", "nfs4", "tmpfs"];

/// How deep a mounted directory is searched for the cluster's names.
const SEARCH_DEPTH: usize = 2;

/// Adds `Files=` for the relative paths that each Quadlet reads, and notes where it keeps data.
/// Adds `ResolveNames=yes` to those that mention the cluster's DNS names.
pub(super) fn imply(members: &mut [Member], files: &[SourceFile], around: &Surroundings<'_>) {
    let without_data = members.iter().filter(|member| !holds_data(&member.quadlet));
    let without_data = BTreeSet::from_iter(without_data.map(|member| member.quadlet.name.clone()));
    let mut writers = BTreeMap::new();
    let mut with_names = BTreeSet::new();
    for member in members.iter_mut() {
        let mut paths = member.quadlet.relative_paths();
        paths.extend(classify_mounts(member, around, &without_data, &mut writers));
        paths.extend(host_paths(member, around));
        let paths = Vec::from_iter(paths.iter().flat_map(|path| expand(member, path, around)));
        imply_files(member, &paths, around);
        if mentions_names(member, &paths, files, around) {
            with_names.insert(member.quadlet.name.clone());
        }
    }
    for member in members.iter_mut() {
        warn_of_unseen_writes(member, &writers);
    }
    imply_resolve_names(members, with_names);
}

/// Adds the paths to `Files=`, unless it names them already. Refuses a path that does not exist.
fn imply_files(member: &mut Member, paths: &[String], around: &Surroundings<'_>) {
    let named = named_paths(&member.quadlet.file);
    for path in paths.iter().filter(|path| !named.contains(path)) {
        if (around.look)(&beside(member, path)) == Found::Missing {
            member.refuse(path, format!("{path} is not beside the Quadlet"));
            continue;
        }
        let quote = if path.contains([' ', '\'']) { "\"" } else { "" };
        member
            .implied
            .add_fleet(FILES, format_args!("{quote}{path}{quote}"));
    }
}

/// Adds `ResolveNames=yes` to the Quadlets in `with_names`, and to the owners of their networks.
fn imply_resolve_names(members: &mut [Member], mut with_names: BTreeSet<QuadletName>) {
    // a container uses the resolv.conf of the pod or container whose network it joins
    let mut open = Vec::from_iter(with_names.iter().cloned());
    while let Some(name) = open.pop() {
        if let Some(owner) = network_owner(&name, members)
            && with_names.insert(owner.clone())
        {
            open.push(owner);
        }
    }
    for member in members
        .iter_mut()
        .filter(|member| with_names.contains(&member.quadlet.name))
    {
        if !member.quadlet.has_fleet_option(RESOLVE_NAMES) {
            member.implied.add_fleet(RESOLVE_NAMES, "yes");
        }
    }
}

/// Returns the pod or container whose network a container joins, and whose resolv.conf it has.
fn network_owner(name: &QuadletName, members: &[Member]) -> Option<QuadletName> {
    let quadlet = &members
        .iter()
        .find(|member| member.quadlet.name == *name)?
        .quadlet;
    let networks = quadlet.networks();
    let is_joined = |other: &&Member| {
        let in_podman = Used::new(&other.quadlet, &other.service).podman_name;
        let names = [
            other.quadlet.name.to_string(),
            format!("container:{in_podman}"),
        ];
        other.quadlet.kind() == QuadletKind::Container
            && names.iter().any(|name| networks.contains(&name.as_str()))
    };
    let container = members.iter().find(is_joined);
    container
        .map(|member| member.quadlet.name.clone())
        .or(quadlet.pod())
}

/// Returns the relative `hostPath` volumes of a `.kube` that are files of the unit.
fn host_paths(member: &mut Member, around: &Surroundings<'_>) -> Vec<String> {
    let quadlet = member.quadlet.clone();
    let mut paths = quadlet.host_paths(|path| match (around.look)(&beside(member, path)) {
        Found::File(content) => Some(content),
        Found::Directory(_) | Found::Missing => None,
    });
    paths.retain(|path| {
        let travels = content_of(member, path, around) != Found::Missing;
        if travels {
            let message = format!(
                "the hostPath ./{path} travels with the unit, and each version replaces it; keep \
                 data in a PersistentVolumeClaim"
            );
            member.advise("Yaml=", message);
        } else {
            let message = format!(
                "the hostPath ./{path} has no files, and the next version of the unit would lose \
                 what is written there; use a PersistentVolumeClaim or an absolute path"
            );
            member.warn("Yaml=", message);
        }
        travels
    });
    paths
}

/// Whether a Quadlet is a `.volume` that keeps data on the machine's disks, and is not a cache.
fn holds_data(quadlet: &Quadlet) -> bool {
    let is_cache =
        quadlet.has_fleet_option("Sticky") && !quadlet.file.is_enabled(SECTION, "Sticky");
    let is_elsewhere = quadlet
        .value("Type")
        .is_some_and(|kind| ELSEWHERE.contains(&kind))
        || quadlet.value("Driver") == Some("image");
    quadlet.kind() == QuadletKind::Volume && !is_cache && !is_elsewhere
}

/// Notes the mounts that hold data, and returns those that are files of the unit.
///
/// `writers` has the Quadlet that writes to each relative directory.
fn classify_mounts(
    member: &mut Member,
    around: &Surroundings<'_>,
    without_data: &BTreeSet<QuadletName>,
    writers: &mut BTreeMap<PathBuf, UnitName>,
) -> Vec<String> {
    let mut paths = Vec::new();
    for mount in member.quadlet.mounts() {
        match &mount.source {
            MountSource::Quadlet(name) if without_data.contains(name) => {}
            MountSource::Quadlet(name) => member.data.push(name.to_string()),
            MountSource::Volume(name) => member.data.push(format!("the volume {name}")),
            MountSource::Path(path) if mount.writes_to_machine() => member.data.push(path.clone()),
            MountSource::Path(_) => {}
            MountSource::Relative(path) if !mount.is_writable => paths.push(path.clone()),
            // a writable relative mount is data, files or both, depending on what is there now
            MountSource::Relative(path) => match content_of(member, path, around) {
                Found::Missing => keep_data(member, path, writers),
                Found::Directory(_) if (around.is_used)(&beside(member, path)) => {
                    let data = format!("{DATA_DIRECTORY}/{}/{path}", member.service.stem());
                    let message = format!(
                        "./{path} is private to another user, so it has a container's data, which would lose its \
                         owner and become public; move it to {data} on one machine"
                    );
                    member.refuse(path, message);
                }
                // both: the files travel, and an overlay keeps the container's writes as data
                Found::Directory(_) if mount.can_be_layered() => {
                    keep_data(member, path, writers);
                    paths.push(format!("{path}/"));
                }
                Found::Directory(_) | Found::File(_) => {
                    let message = format!(
                        "./{path} travels with the unit, and is mounted read-only; add \"ro\", or use \
                         a .volume for data"
                    );
                    member.warn(path, message);
                    paths.push(path.clone());
                }
            },
        }
    }
    if member.quadlet.kind() == QuadletKind::Kube {
        member
            .data
            .push("the volumes that its manifest may have".to_owned());
    }
    paths
}

/// Warns if a container reads a relative directory that another container writes to. That works
/// with plain podman, but in the cluster each unit has its own directory.
fn warn_of_unseen_writes(member: &mut Member, writers: &BTreeMap<PathBuf, UnitName>) {
    let service = member.service.template().unwrap_or(member.service.clone());
    for mount in member
        .quadlet
        .mounts()
        .iter()
        .filter(|mount| !mount.is_writable)
    {
        if let MountSource::Relative(path) = &mount.source
            && let Some(writer) = writers
                .get(&beside(member, path))
                .filter(|writer| **writer != service)
        {
            member.warn(
                path,
                format!(
                    "./{path} does not show what {writer} writes to it; share a .volume instead"
                ),
            );
        }
    }
}

/// Resolves a path relative to the directory of the Quadlet's file.
fn beside(member: &Member, path: &str) -> PathBuf {
    member.path.parent().unwrap_or(Path::new("")).join(path)
}

/// Returns what is at a relative path. A directory without visible files counts as missing: it only
/// marks where the container's data goes.
fn content_of(member: &Member, path: &str, around: &Surroundings<'_>) -> Found {
    let paths = if path == "." {
        vec![String::new()]
    } else {
        expand(member, path, around)
    };
    let mut found = paths
        .iter()
        .map(|path| (around.look)(&beside(member, path)));
    let is_empty = |found: &Found| match found {
        Found::Missing => true,
        Found::Directory(names) => names.iter().all(|name| name.starts_with('.')),
        Found::File(_) => false,
    };
    found.find(|path| !is_empty(path)).unwrap_or(Found::Missing)
}

/// Notes a relative directory that the container writes to. Each unit has its own.
fn keep_data(member: &mut Member, path: &str, writers: &mut BTreeMap<PathBuf, UnitName>) {
    let service = member.service.template().unwrap_or(member.service.clone());
    let first = writers
        .entry(beside(member, path))
        .or_insert(service.clone());
    if path.split('/').any(|name| name == "..") {
        member.refuse(
            path,
            format!("{path} leaves the directory of the Quadlet; use a .volume"),
        );
    } else if *first != service {
        member.refuse(
            path,
            format!("{first} writes to ./{path}, too; share a .volume instead"),
        );
    }
    member
        .data
        .push(format!("{DATA_DIRECTORY}/{}/{path}", member.service.stem()));
}

/// Expands a relative path for `Files=`, which accepts neither `.` nor specifiers. `.` becomes the
/// entries to ship, and `conf/%i` becomes `conf/1` and `conf/2` with `Instances=2`.
fn expand(member: &Member, path: &str, around: &Surroundings<'_>) -> Vec<String> {
    if path == "." {
        let Found::Directory(mut names) = (around.look)(&beside(member, "")) else {
            return Vec::new();
        };
        let look = |path: &str| (around.look)(&beside(member, path));
        let context = BuildContext::read(&member.quadlet, |path| match look(path) {
            Found::File(content) => Some(content),
            Found::Directory(_) | Found::Missing => None,
        });
        // only a build ships hidden files, and never `.git`, which changes with each commit
        let is_build = member.quadlet.kind() == QuadletKind::Build;
        names.retain(|name| !name.starts_with('.') || (is_build && name != ".git"));
        names.retain(|name| !context.excludes(name, matches!(look(name), Found::Directory(_))));
        names.retain(|name| {
            let unit = name.strip_suffix(".d").unwrap_or(name);
            name != CREDENTIALS
                && UnitName::parse(unit).is_err()
                && QuadletName::parse(unit).is_none()
        });
        return names;
    }
    if !path.contains('%') || !member.service.is_template() {
        return vec![expand_specifiers(path, &member.service)];
    }
    let numbers = 1..=instances(&member.quadlet.file).unwrap_or(0);
    let units = numbers.filter_map(|number| instance(&member.service, number));
    units.map(|unit| expand_specifiers(path, &unit)).collect()
}

/// Whether the cluster's names occur in the Quadlet, in its credentials or in its files.
fn mentions_names(
    member: &Member,
    paths: &[String],
    files: &[SourceFile],
    around: &Surroundings<'_>,
) -> bool {
    let credentials = member.quadlet.credentials();
    let is_in_credential = |file: &SourceFile| {
        matches!(&file.kind, FileKind::Credential(name) if credentials.contains(name))
            && are_mentioned_in(&file.content)
    };
    are_mentioned_in(member.quadlet.file.to_string().as_bytes())
        || member.quadlet.file.is_enabled(SECTION, RESOLVE_NAMES)
        || files.iter().any(is_in_credential)
        || paths
            .iter()
            .any(|path| is_in_files(&beside(member, path), around, SEARCH_DEPTH))
}

fn is_in_files(path: &Path, around: &Surroundings<'_>, depth: usize) -> bool {
    match (around.look)(path) {
        Found::File(content) => are_mentioned_in(&content),
        Found::Directory(names) if depth > 0 => names
            .iter()
            .filter(|name| !name.starts_with('.'))
            .any(|name| is_in_files(&path.join(name), around, depth - 1)),
        Found::Directory(_) | Found::Missing => false,
    }
}
