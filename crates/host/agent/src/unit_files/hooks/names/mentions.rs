//! Searches the texts that configure a service.

use std::collections::VecDeque;
use std::fs;
use std::path::Path;

use agent_plan::Version;
use model::requirements::SECTION;
use unitfile::expand_specifiers;

use crate::unit_files::{Credential, Credentials};

/// Where scripts and configuration files are. Other directories may be on a file server that hangs.
const SEARCHED_DIRECTORIES: [&str; 3] = ["/etc", "/usr", "/opt"];

/// The size of the largest file that is searched. Larger files are taken for programs.
const MAX_SEARCHED_BYTES: u64 = 256 << 10;

/// How many entries of a tree are searched. Configuration files are near its top.
const MAX_SEARCHED_ENTRIES: usize = 200;

/// Tests whether a text contains what the caller looks for.
type Search = fn(&[u8]) -> bool;

/// Searches the options of a service, its credentials, and the files that it names.
pub(super) fn in_unit(version: &Version, credentials: &Credentials, search: Search) -> bool {
    let Version { file, spec, .. } = version;
    let in_machine_file = |path: &Path| {
        SEARCHED_DIRECTORIES
            .iter()
            .any(|directory| path.starts_with(directory))
            && in_file(path, search)
    };
    let in_credential = |credential: &Credential| match credential {
        Credential::Cluster(value) => search(value),
        Credential::Machine(path) => in_machine_file(path),
    };
    let sections = ["Service", "Container", "Pod", SECTION];
    let options = || sections.iter().flat_map(|section| file.section(section));
    let with_files = options().filter(|option| {
        option.name.starts_with("Exec")
            || ["EnvironmentFile", "HealthCheck"].contains(&option.name.as_str())
    });
    let mut lines = with_files.map(|option| expand_specifiers(&option.value, &spec.names.systemd));
    options().any(|option| search(option.value.as_bytes()))
        || credentials.values().any(in_credential)
        || lines.any(|line| paths_in(&line).any(in_machine_file))
}

/// Searches the files that travel with a unit, from the top.
pub(super) fn in_tree(root: &Path, search: Search) -> bool {
    let mut open = VecDeque::from([root.to_owned()]);
    let paths = std::iter::from_fn(|| {
        let path = open.pop_front()?;
        let entries = os::file::entries(&path);
        let mut entries = Vec::from_iter(entries.map(|entry| entry.path()));
        entries.sort();
        open.extend(entries);
        Some(path)
    });
    (paths.take(MAX_SEARCHED_ENTRIES)).any(|path| in_file(&path, search))
}

/// Searches the machine's configuration, which a program reads without being told to.
pub(super) fn in_configuration(search: Search) -> bool {
    fn below(directory: &Path, search: Search) -> bool {
        let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.any(|entry| match entry.file_type() {
            Ok(kind) if kind.is_dir() => {
                entry.file_name() != "systemd" && below(&entry.path(), search)
            }
            Ok(kind) => kind.is_file() && in_file(&entry.path(), search),
            Err(_) => false,
        })
    }
    ["/etc", "/usr/local/etc"]
        .iter()
        .any(|directory| below(Path::new(directory), search))
}

/// Returns the absolute paths in a command line, also after a prefix such as `-` or `--config=`.
fn paths_in(line: &str) -> impl Iterator<Item = &Path> {
    let words = line.split(|c: char| c.is_whitespace() || "\"';".contains(c));
    words.filter_map(|word| Some(Path::new(&word[word.find('/')?..])))
}

fn in_file(path: &Path, search: Search) -> bool {
    let is_small_file =
        |metadata: fs::Metadata| metadata.is_file() && metadata.len() <= MAX_SEARCHED_BYTES;
    fs::metadata(path).is_ok_and(is_small_file) && fs::read(path).is_ok_and(|bytes| search(&bytes))
}
