//! The directories that systemd and fleetd create for a unit, and the paths that lead into them.
//!
//! In the namespace `staging`, `StateDirectory=db` becomes `StateDirectory=staging--db`. A path
//! such as `/var/lib/db/log` must then become `/var/lib/staging--db/log`.

use std::collections::BTreeSet;

use model::files::{self, words};
use model::namespace::needs_machine_mounts;
use quadlet::{DATA_DIRECTORY, QuadletName};
use unitfile::{UnitFile, UnitName, expand_specifiers};

use super::Scope;

const CONFIGURATION: &str = "ConfigurationDirectory";

/// Each option, with the spellings of the directory in which systemd creates its directories.
const ROOTS: [(&str, &[&str]); 5] = [
    ("StateDirectory", &["%S", "/var/lib", "/var/lib/private"]),
    (
        "CacheDirectory",
        &["%C", "/var/cache", "/var/cache/private"],
    ),
    ("LogsDirectory", &["%L", "/var/log", "/var/log/private"]),
    ("RuntimeDirectory", &["%t", "/run", "/var/run"]),
    (CONFIGURATION, &["%E", "/etc"]),
];

/// The directories of a namespace: the root with a slash at its end, and the name in it.
#[derive(Debug, Clone, Default)]
pub(super) struct Directories(BTreeSet<(String, String)>);

/// Where systemd creates the directories of an option such as `StateDirectory=`.
pub(crate) fn directory_root(option: &str) -> Option<&'static str> {
    ROOTS
        .iter()
        .find(|(name, ..)| *name == option)
        .map(|(_, roots)| roots[0])
}

impl Directories {
    pub(super) fn add(&mut self, unit: &UnitName, file: &UnitFile) {
        let mut add = |root: &str, name: &str| {
            if !name.is_empty() {
                self.0.insert((format!("{root}/"), name.to_owned()));
            }
        };
        for (option, roots) in ROOTS {
            let values = file
                .read_options()
                .iter()
                .filter(|line| line.name == option);
            for word in values.flat_map(|line| words(&line.value)) {
                // the name and the link of `NAME[:LINK[:FLAGS]]`
                let paths = word.split(':').take(2);
                for name in paths.filter_map(|path| path.split('/').next()) {
                    let lacks_instance_name = unit.is_template() && name.contains("%i");
                    for root in roots {
                        add(root, name);
                        if !lacks_instance_name {
                            add(root, &expand_specifiers(name, unit));
                        }
                    }
                }
            }
        }
        if !files::named_paths(file).is_empty() || QuadletName::of(file).is_some() {
            add(files::DIRECTORY, unit.stem());
            add(DATA_DIRECTORY, unit.stem());
        }
    }

    /// The root and the name of the directory whose path comes first in a text.
    pub(super) fn first_in(&self, text: &str) -> Option<(&str, &str)> {
        let first = self.find(text).into_iter().next();
        first.map(|(_, root, name)| (root, name))
    }

    /// Finds the directories in a text, in order. Returns the offset of each one's name, its root
    /// and its name. `/var/lib/db` matches neither `/var/lib/db2` nor `/mnt/var/lib/db`.
    fn find(&self, text: &str) -> Vec<(usize, &str, &str)> {
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || "._".contains(c);
        let mut found = Vec::new();
        for (root, name) in self.0.iter().filter(|(_, name)| text.contains(name)) {
            for (start, _) in text.match_indices(root) {
                let Some(rest) = text[start + root.len()..].strip_prefix(name) else {
                    continue;
                };
                let is_longer = rest.starts_with(|c| is_in_name(c) || "-@%".contains(c));
                // the directories of all instances begin with the name of their template
                let name_matches = !is_longer || name.ends_with('@');
                let is_inside_other_path = text[..start].ends_with(is_in_name);
                if !is_inside_other_path && name_matches {
                    found.push((start + root.len(), root.as_str(), name.as_str()));
                }
            }
        }
        found.sort_unstable();
        found.dedup_by_key(|(start, ..)| *start);
        found
    }
}

impl Scope {
    /// Adds the prefix to the name and the link in `NAME[:LINK[:FLAGS]]`.
    pub(super) fn directory(&self, word: &str) -> String {
        let fields = word.splitn(3, ':').enumerate();
        Vec::from_iter(fields.map(|(index, field)| self.prefixed_if(index < 2, field))).join(":")
    }

    /// Translates the paths in a text.
    pub(super) fn translate_paths(&self, text: &str) -> String {
        let mut translated = text.to_owned();
        for (start, _, name) in self.directories.find(text).into_iter().rev() {
            translated.replace_range(start..start + name.len(), &self.prefixed(name));
        }
        translated
    }
}

/// Returns values of `InaccessiblePaths=` that hide a service's directories without the prefix. If
/// the program of `staging--db` has `/var/lib/db` built in, it then fails instead of writing to the
/// data of `db`.
pub(super) fn to_hide(file: &UnitFile) -> Vec<String> {
    if needs_machine_mounts(file) || QuadletName::of(file).is_some() {
        return Vec::new();
    }
    let mut paths = Vec::new();
    for (option, roots) in ROOTS
        .into_iter()
        .filter(|(option, _)| *option != CONFIGURATION)
    {
        let words = file.values("Service", option).flat_map(words);
        let names = words.filter_map(|word| Some(word.split(':').next()?.to_owned()));
        let is_literal = |name: &String| !name.replace("%i", "").contains(['%', ' ', '"', '\\']);
        paths.extend(
            names
                .filter(is_literal)
                .map(|name| format!("-{}/{name}", roots[0])),
        );
    }
    paths
}
