//! Finds the drop-ins of a machine's administrator that override a unit file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use unitfile::{UnitFile, UnitName, drop_in_targets};

/// Where `systemctl set-property` and `systemctl edit` write, in the order of systemd.unit(5).
const DIRECTORIES: [&str; 4] = [
    "etc/systemd/system.control",
    "run/systemd/system.control",
    "etc/systemd/system",
    "run/systemd/system",
];

/// The beginning of the drop-ins that fleetd writes.
const OWN_HEADER: &str = "# written by fleetd";

/// The drop-in directories of a machine.
#[derive(Debug, Default)]
pub struct DropIns {
    /// By their names without `.d`.
    directories: BTreeMap<String, Vec<PathBuf>>,
}

impl DropIns {
    /// Lists the directories below `root`. What cannot be read is left out.
    pub(crate) fn list(root: &Path) -> DropIns {
        let mut directories: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
        for (name, path) in DIRECTORIES.iter().flat_map(|it| entries(&root.join(it))) {
            if let Some(target) = name.strip_suffix(".d") {
                directories.entry(target.to_owned()).or_default().push(path);
            }
        }
        DropIns { directories }
    }

    /// Returns the drop-ins of a unit that set options of its file, each with the names of those.
    pub fn overriding(&self, unit: &UnitName, file: &UnitFile) -> Vec<(PathBuf, Vec<String>)> {
        // of several files of one name, systemd reads only the first
        let mut by_name = BTreeMap::new();
        for target in drop_in_targets(unit) {
            let directories = self.directories.get(&target).into_iter().flatten();
            for (name, path) in directories.flat_map(|directory| entries(directory)) {
                by_name.entry(name).or_insert(path);
            }
        }
        by_name.retain(|_, path| path.extension().is_some_and(|it| it == "conf") && path.is_file());
        let overriding = by_name.into_values().filter_map(|path| {
            let options = shared_options(&fs::read(&path).ok()?, file)?;
            (!options.is_empty()).then(|| (path, Vec::from_iter(options)))
        });
        overriding.collect()
    }
}

fn shared_options(drop_in: &[u8], file: &UnitFile) -> Option<BTreeSet<String>> {
    if drop_in.starts_with(OWN_HEADER.as_bytes()) {
        return None;
    }
    let drop_in = UnitFile::parse(drop_in).ok()?;
    let options = drop_in.options().iter();
    let shared = options.filter(|it| file.values(&it.section, &it.name).next().is_some());
    Some(shared.map(|option| option.name.clone()).collect())
}

fn entries(directory: &Path) -> Vec<(String, PathBuf)> {
    let entries = os::file::entries(directory);
    let named = entries.filter_map(|it| Some((it.file_name().into_string().ok()?, it.path())));
    named.filter(|(name, _)| !name.starts_with('.')).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_drop_ins_that_set_options_of_the_file_override_it() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            (
                "etc/systemd/system/web@.service.d/a.conf",
                "ExecStart=\nExecStart=/old",
            ),
            ("etc/systemd/system/web@1.service.d/b.conf", "Nice=1"),
            ("run/systemd/system/web@1.service.d/b.conf", "User=hidden"),
            ("etc/systemd/system/web@1.service.d/c.conf~", "User=backup"),
            ("etc/systemd/system/web@2.service.d/d.conf", "User=other"),
        ] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("[Service]\n{text}\n")).unwrap();
        }
        let own = root
            .path()
            .join("run/systemd/system/web@1.service.d/z.conf");
        fs::write(own, format!("{OWN_HEADER}\n[Service]\nUser=own\n")).unwrap();
        let file = UnitFile::parse(b"[Service]\nExecStart=/new\nUser=web\n").unwrap();
        let unit = UnitName::parse("web@1.service").unwrap();
        let path = root.path().join("etc/systemd/system/web@.service.d/a.conf");
        assert_eq!(
            DropIns::list(root.path()).overriding(&unit, &file),
            [(path, vec!["ExecStart".to_owned()])]
        );
    }
}
