//! The unit files, drop-ins and links that the fake systemd loads units from.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use unitfile::UnitName;

use crate::definition::Definition;

/// A unit's files at the time when they were read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Loaded {
    pub(crate) state: LoadState,
    pub(crate) definition: Arc<Definition>,
    /// The unit file; empty if there is none.
    pub(crate) text: Arc<str>,
    drop_ins: Vec<(PathBuf, String)>,
}

/// `LoadState`
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LoadState {
    Loaded,
    BadSetting,
    #[default]
    NotFound,
}

impl LoadState {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            LoadState::Loaded => "loaded",
            LoadState::BadSetting => "bad-setting",
            LoadState::NotFound => "not-found",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Disk {
    /// The directories of the administrator, of the run time and of packages. The first one wins.
    pub(crate) unit_path: [PathBuf; 3],
    /// Links of `[Install]` sections.
    pub(crate) links: BTreeSet<PathBuf>,
    /// Linked unit files from outside of the unit path.
    pub(crate) linked_files: Vec<PathBuf>,
    /// The latest definition of each unit with the text that it was parsed from.
    parsed: BTreeMap<UnitName, (String, Option<Arc<Definition>>)>,
}

impl Disk {
    pub(crate) fn new(directory: &Path) -> Disk {
        Disk {
            unit_path: [
                directory.to_owned(),
                directory.with_file_name("runtime"),
                directory.with_file_name("package-units"),
            ],
            links: BTreeSet::new(),
            linked_files: Vec::new(),
            parsed: BTreeMap::new(),
        }
    }

    pub(crate) fn load(&mut self, name: &UnitName) -> Loaded {
        let Some(text) = self.unit_file(name) else {
            return Loaded::default();
        };
        let drop_ins = self.drop_ins(name);
        let mut whole = format!("{text}\n");
        whole.extend(drop_ins.iter().map(|(_, text)| format!("{text}\n")));
        let wants = format!("{name}.wants");
        let wanted = self.links.iter().map(|link| link.strip_prefix(&wants));
        let wanted = wanted.flatten();
        whole.extend(wanted.map(|unit| format!("[Unit]\nWants={}\n", unit.display())));
        let definition = self.parse(name, whole);
        Loaded {
            state: match definition {
                Some(_) => LoadState::Loaded,
                None => LoadState::BadSetting,
            },
            definition: definition.unwrap_or_default(),
            text: text.into(),
            drop_ins,
        }
    }

    /// Whether a file has changed since it was loaded. systemd may overlook a new drop-in, so the
    /// fake always does.
    pub(crate) fn has_changed(&self, name: &UnitName, loaded: &Loaded) -> bool {
        let differs = |(path, text): &(PathBuf, String)| read(path).as_ref() != Some(text);
        loaded.state != LoadState::NotFound
            && (self.unit_file(name).as_deref() != Some(&loaded.text)
                || loaded.drop_ins.iter().any(differs))
    }

    pub(crate) fn remove_links(&mut self, names: &[UnitName]) {
        let is_removed = |path: &Path| names.iter().any(|name| path.ends_with(name.as_str()));
        self.links.retain(|link| !is_removed(link));
        self.linked_files.retain(|file| !is_removed(file));
    }

    fn parse(&mut self, name: &UnitName, text: String) -> Option<Arc<Definition>> {
        if let Some((_, definition)) = self.parsed.get(name).filter(|(known, _)| *known == text) {
            return definition.clone();
        }
        let state_directory = self.unit_path[0].with_file_name("state");
        let expanded = text.replace("%S", &state_directory.to_string_lossy());
        let definition = Definition::parse(name, &expanded).map(Arc::new);
        self.parsed.insert(name.clone(), (text, definition.clone()));
        definition
    }

    /// Reads the unit's own file, or else that of its template.
    fn unit_file(&self, name: &UnitName) -> Option<String> {
        let find = |name: &UnitName| {
            let in_path = self.unit_path.iter().map(|it| it.join(name.as_str()));
            let linked = self.linked_files.iter();
            let linked = linked.filter(|file| file.ends_with(name.as_str()));
            in_path.chain(linked.cloned()).find_map(|path| read(&path))
        };
        find(name).or_else(|| find(&name.template()?))
    }

    /// Reads the drop-ins in the order of their names.
    fn drop_ins(&self, name: &UnitName) -> Vec<(PathBuf, String)> {
        let mut paths = BTreeMap::new();
        for directory in self.unit_path.iter().rev() {
            let entries = fs::read_dir(directory.join(format!("{name}.d")));
            let entries = entries.into_iter().flatten().flatten();
            paths.extend(entries.map(|entry| (entry.file_name(), entry.path())));
        }
        paths
            .into_values()
            .filter(|path| path.extension().is_some_and(|it| it == "conf"))
            .filter_map(|path| read(&path).map(|text| (path, text)))
            .collect()
    }
}

fn read(path: &Path) -> Option<String> {
    fs::read_to_string(path).ok()
}
