//! Reads the files below a directory.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use model::credentials::used_credentials;
use model::files::named_paths;
use model::limits::CREDENTIAL;
use model::requirements::FILES;
use unit_directory::{
    CREDENTIALS, FileKind, SourceFile, is_optional_credential, is_quadlet_source,
    resolve_enabling_links,
};
use unitfile::UnitName;

use crate::files::is_drop_in_directory;
use crate::local_file::{self, MAX_SOURCE_BYTES, cannot_read};
use crate::variables::{Substitution, UsedVariables, VariableOptions};

/// Reads single files of one directory, as if it had no other.
///
/// # Errors
/// A file cannot be read or has no valid name, or a variable has no value.
pub fn read_named_files(
    directory: &Path,
    paths: &[&Path],
    variables: &VariableOptions,
) -> anyhow::Result<Vec<SourceFile>> {
    let mut substitution = variables.read()?;
    let mut files = Vec::new();
    for path in paths {
        let content = local_file::read(path, MAX_SOURCE_BYTES).with_context(cannot_read(path))?;
        let name = path.file_name().unwrap_or(path.as_os_str());
        let mut file = SourceFile {
            content,
            ..SourceFile::new(name.into())?
        };
        substitution.apply_to(&mut file);
        files.push(file);
    }
    substitution.finish(directory, &files)?;
    Ok(files)
}

/// Reads the files below a directory, ordered by path, and replaces their variables.
///
/// The visible files of `credentials/` are always credentials. Hidden ones and those of a
/// sub-directory's `credentials/` are read only if a unit names them: they may be `.gitignore`, or
/// belong to another tool.
///
/// # Errors
/// A file cannot be read or has no valid name, or a variable has no value.
pub fn read_source_files(
    root: &Path,
    variables: &VariableOptions,
) -> anyhow::Result<(Vec<SourceFile>, UsedVariables)> {
    let canonical_root = fs::canonicalize(root).with_context(cannot_read(root))?;
    let mut substitution = variables.read()?;
    let found = find_files(root, substitution.clone())?;
    let mut read = |file: &mut SourceFile| -> anyhow::Result<()> {
        if let Some(max_bytes) = max_bytes(&file.kind) {
            let path = root.join(&file.path);
            file.content =
                local_file::read_found(&path, max_bytes).with_context(cannot_read(&path))?;
            file.link_target = link_target(&path, &canonical_root);
            substitution.apply_to(file);
        } else if is_quadlet_source(file) {
            let path = root.join(&file.path);
            // a large file with such a name is something else, such as the image of a disk
            if fs::metadata(&path)
                .is_ok_and(|found| found.is_file() && found.len() <= MAX_SOURCE_BYTES as u64)
            {
                file.content =
                    local_file::read(&path, MAX_SOURCE_BYTES).with_context(cannot_read(&path))?;
                substitution.apply_to(file);
            } else {
                // a NUL marks it as no Quadlet; an empty file would be a valid `.volume` or
                // `.network`
                file.content = vec![0];
            }
        }
        Ok(())
    };
    let (optional, mut files): (Vec<_>, Vec<_>) = found.into_iter().partition(is_optional);
    files.iter_mut().try_for_each(&mut read)?;
    let lacking = if optional.is_empty() {
        BTreeSet::new()
    } else {
        lacking_credentials(&files)
    };
    for mut file in optional {
        if matches!(&file.kind, FileKind::Credential(name) if lacking.contains(name)) {
            read(&mut file)?;
            files.push(file);
        } else if !file.path.file_name().is_some_and(is_hidden) {
            let kind = FileKind::Other;
            files.push(SourceFile { kind, ..file });
        }
    }
    let used = substitution.finish(root, &files)?;
    resolve_enabling_links(&mut files);
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok((files, used))
}

fn is_optional(file: &SourceFile) -> bool {
    matches!(file.kind, FileKind::Credential(_)) && is_optional_credential(&file.path)
}

/// The credentials that some of the files name, and that are not among them.
fn lacking_credentials(files: &[SourceFile]) -> BTreeSet<String> {
    let (mut named, mut present) = (BTreeSet::new(), BTreeSet::new());
    for file in files {
        match &file.kind {
            FileKind::Credential(name) => drop(present.insert(name.clone())),
            _ => {
                let used = file.parse().map(|unit| used_credentials(&unit));
                named.extend(used.into_iter().flatten().map(|credential| credential.name));
                named.extend(crate::quadlets::named_credentials(file));
            }
        }
    }
    &named - &present
}

/// Lists the files below a directory, without their content. Leaves out the directories that `Files=`
/// names: whatever they contain is data.
fn find_files(root: &Path, mut substitution: Substitution) -> anyhow::Result<Vec<SourceFile>> {
    let (mut files, mut data) = (Vec::new(), BTreeSet::new());
    let mut searched = BTreeSet::new();
    // a stack: the root first, and the directory that is being read last
    let mut directories = vec![OpenDirectory::read(root, PathBuf::new())?];
    while let Some(directory) = directories.last_mut() {
        let Some(name) = directory.names.pop() else {
            directories.pop();
            continue;
        };
        let path = directory.below.join(&name);
        // a link without a target is an error only if the file's content is needed
        let is_directory = root.join(&path).is_dir();
        if is_hidden(&name) {
            // Skip hidden entries such as `.git` and the copies of editors, as systemd does. Only
            // hidden credentials are kept, because a unit may name them.
            let file = SourceFile::new(path).ok().filter(|_| !is_directory);
            files.extend(file.filter(is_optional));
        } else if is_directory {
            // Before entering the first sub-directory, read the units beside it. With `Files=app`,
            // `app/` contains data, and `app/x.service` is not a unit of the set.
            if !is_drop_in_directory(&path) && searched.insert(directory.below.clone()) {
                data.extend(named_by_units(root, &directory.below, &mut substitution));
            }
            if data.contains(&path) && !path.ends_with(CREDENTIALS) {
                continue;
            }
            let opened = OpenDirectory::read(root, path)?;
            if directories
                .iter()
                .any(|outer| outer.identity == opened.identity)
            {
                let link = opened.below.display();
                bail!("{link}: the link leads back to a directory that contains it");
            }
            directories.push(opened);
        } else {
            files.push(SourceFile::new(path)?);
        }
    }
    Ok(files)
}

/// Returns what `Files=` names in the unit files and drop-ins of one directory, as paths below `root`.
/// Errors are reported when these files are read again.
fn named_by_units(root: &Path, directory: &Path, substitution: &mut Substitution) -> Vec<PathBuf> {
    let read = |mut file: SourceFile| {
        let is_quadlet = unit_directory::is_quadlet_source(&file);
        if !is_quadlet && !matches!(file.kind, FileKind::Unit(_) | FileKind::DropIn { .. }) {
            return None;
        }
        file.content = local_file::read_found(&root.join(&file.path), MAX_SOURCE_BYTES).ok()?;
        if !is_quadlet && !unitfile::decode_lossy(&file.content).contains(FILES) {
            return None;
        }
        substitution.apply_to(&mut file);
        Some(
            [
                named_paths(&file.parse().ok()?),
                crate::quadlets::mounted_paths(&file),
            ]
            .concat(),
        )
    };
    let named = list_with_drop_ins(root, directory)
        .into_iter()
        .filter_map(read)
        .flatten();
    named.map(|path| directory.join(path)).collect()
}

/// Lists the files of one directory below `root` and of its drop-in directories, without their content.
pub(crate) fn list_with_drop_ins(root: &Path, directory: &Path) -> Vec<SourceFile> {
    let list = |below: &Path| {
        let entries = fs::read_dir(root.join(below)).into_iter().flatten();
        let names = entries.flatten().map(|entry| entry.file_name());
        Vec::from_iter(
            names
                .filter(|name| !is_hidden(name))
                .map(|name| below.join(name)),
        )
    };
    let (drop_ins, mut paths): (Vec<_>, _) = list(directory)
        .into_iter()
        .partition(|path| is_drop_in_directory(path));
    paths.extend(drop_ins.iter().flat_map(|path| list(path)));
    paths.into_iter().flat_map(SourceFile::new).collect()
}

fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

/// A directory of which some files are not read yet.
struct OpenDirectory {
    /// The path below the root.
    below: PathBuf,
    /// The device and inode numbers, which reveal a cycle of links. Canonical paths would too, but
    /// deep paths are expensive to resolve.
    identity: (u64, u64),
    names: Vec<OsString>,
}

impl OpenDirectory {
    fn read(root: &Path, below: PathBuf) -> anyhow::Result<Self> {
        // without the slash that joining an empty path appends
        let path: PathBuf = root.join(&below).components().collect();
        let metadata = fs::metadata(&path).with_context(cannot_read(&path))?;
        let entries = fs::read_dir(&path).with_context(cannot_read(&path))?;
        let names: io::Result<Vec<OsString>> =
            entries.map(|entry| Ok(entry?.file_name())).collect();
        Ok(OpenDirectory {
            below,
            identity: (metadata.dev(), metadata.ino()),
            names: names.with_context(cannot_read(&path))?,
        })
    }
}

/// How much of a file is read. `None` if its content does not matter.
fn max_bytes(kind: &FileKind) -> Option<usize> {
    match kind {
        FileKind::Unit(_) | FileKind::DropIn { .. } => Some(MAX_SOURCE_BYTES),
        FileKind::Credential(_) => Some(CREDENTIAL.max),
        FileKind::Other => None,
    }
}

/// If `path` is a symbolic link to a unit file below the root, returns that unit's name. A link to
/// a file elsewhere is treated as an ordinary file.
fn link_target(path: &Path, canonical_root: &Path) -> Option<UnitName> {
    if !path.is_symlink() {
        return None;
    }
    let target = fs::canonicalize(path).ok()?;
    let name = target.strip_prefix(canonical_root).ok()?.file_name()?;
    UnitName::parse(name.to_str()?).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_and_hidden_files_are_not_read() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        fs::create_dir_all(at(".git/hooks")).unwrap();
        fs::create_dir(at("app")).unwrap();
        fs::write(at(".git/hooks/x.service"), "x").unwrap();
        fs::write(at("app/web@.service"), "y").unwrap();
        symlink("app/web@.service", at("web@1.service")).unwrap();
        symlink("/dev/null", at("null.service")).unwrap();
        let files = read(root.path()).unwrap();
        let found: Vec<_> = files
            .iter()
            .map(|file| (file.path.to_str().unwrap(), file.content.len()))
            .collect();
        assert_eq!(
            found,
            [
                ("app/web@.service", 1),
                ("null.service", 0),
                ("web@1.service", 1)
            ]
        );
        let target = files[2].link_target.as_ref().map(UnitName::as_str);
        assert_eq!(target, Some("web@.service"));

        let deep = "d/".repeat(900);
        fs::create_dir_all(at(&deep)).unwrap();
        fs::write(at(&format!("{deep}deep.service")), "z").unwrap();
        assert_eq!(read(root.path()).unwrap().len(), 4);

        symlink("..", at("app/loop")).unwrap();
        let error = read(root.path()).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("app/loop: the link leads back")
        );
    }

    #[test]
    fn a_repository_has_files_that_mean_nothing_to_the_cluster() {
        let root = tempfile::tempdir().unwrap();
        let unit = "[Service]\nLoadCredential=.env\nLoadCredential=key\n";
        for (path, content) in [
            ("app/web@.service", Some(unit)),
            ("app/credentials/key", Some("a")),
            ("app/credentials/unused", Some("b")),
            ("credentials/.env", Some("c")),
            ("credentials/.gitignore", Some("d")),
            ("credentials/key~", Some("e")),
            ("db.service", Some("[Service]\nA=1\n")),
            ("README.md", None),
            ("db.service.requires/data.mount", None),
            ("multi-user.target.wants/db.service", None),
            ("multi-user.target.wants/web@1.service", None),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match content {
                Some(content) => fs::write(path, content).unwrap(),
                None => symlink("/gone", path).unwrap(),
            }
        }
        let files = read(root.path()).unwrap();
        let (ignored, used): (Vec<_>, Vec<_>) =
            files.iter().partition(|it| it.kind == FileKind::Other);
        let paths = |files: Vec<&SourceFile>| {
            Vec::from_iter(files.iter().map(|it| it.path.display().to_string())).join(" ")
        };
        assert_eq!(
            paths(used),
            "app/credentials/key app/web@.service app/web@1.service credentials/.env db.service \
             db.service.d/requires-data.mount.conf"
        );
        assert_eq!(
            paths(ignored),
            "README.md app/credentials/unused credentials/key~ multi-user.target.wants/db.service"
        );
    }

    fn read(root: &Path) -> anyhow::Result<Vec<SourceFile>> {
        Ok(read_source_files(root, &VariableOptions::default())?.0)
    }
}
