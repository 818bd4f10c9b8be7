//! Warnings about shipped files, such as secrets or scripts that cannot run. None of them fails
//! `fleetctl check`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use api_types::warning::{Warning, WarningKind};
use model::content::Digest;
use model::files::DIRECTORY;
use quadlet::QuadletName;
use terminal::format::names;
use terminal::warnings;
use unitfile::{UnitFile, UnitName};

use super::{DirectoryFiles, FileType, LocalTree, mounts};
use crate::local_file::{self, MAX_SOURCE_BYTES};

/// The directories in which a machine may have an interpreter.
const SYSTEM_DIRECTORIES: [&str; 7] = [
    "/bin/", "/nix/", "/opt/", "/run/", "/sbin/", "/snap/", "/usr/",
];

impl DirectoryFiles {
    /// Prints the warnings on stderr. `variable_files` are those of `--var-file`.
    pub fn print_warnings(&self, variable_files: &[PathBuf]) {
        let contents = variable_files
            .iter()
            .flat_map(|path| local_file::read_found(path, MAX_SOURCE_BYTES));
        let variables = Vec::from_iter(
            contents
                .filter(|bytes| !bytes.is_empty())
                .map(|bytes| Digest::of(&bytes)),
        );
        for (name, unit) in &self.units {
            let Some(Ok(tree)) = &unit.tree else {
                continue;
            };
            // the scripts of a container have the interpreters of its image
            let runs_on_machine = QuadletName::of(&unit.file).is_none();
            let hidden_mounts = mounts::warning(&unit.file, tree);
            let of_service = [
                about_interpreters(tree, &unit.file),
                about_modules(tree),
                hidden_mounts,
            ]
            .into_iter()
            .flatten();
            tree.warn_of_secrets(name, &variables);
            for warning in of_service.filter(|_| runs_on_machine) {
                warnings::warn(&WarningKind::FilesUnusable.says(format!("{name}: {warning}")));
            }
        }
    }
}

impl LocalTree {
    /// Names the secrets that are left out, and warns of those that `unit` seems to ship.
    pub(super) fn warn_of_secrets(&self, unit: &UnitName, variables: &[Digest]) {
        for (path, own) in &self.left_out {
            warnings::warn(&Warning::note(format!(
                "{} is {own}, and is not shipped; keep it outside of the project",
                path.display()
            )));
        }
        if let Some(warning) = about_secrets(self, variables) {
            warnings::warn(&WarningKind::FilesSecret.says(format!("{unit}: {warning}")));
        }
    }
}

/// Warns of shipped files that only their owner may read here, or that equal a `--var-file`.
/// `variables` has the digests of the variable files.
fn about_secrets(tree: &LocalTree, variables: &[Digest]) -> Option<String> {
    let entries = tree.manifest.entries().iter();
    let with_variables = entries.filter(|(_, entry)| {
        entry
            .content()
            .is_some_and(|content| variables.contains(&content.digest))
    });
    let paths = BTreeSet::from_iter(with_variables.map(|(path, _)| path).chain(&tree.private));
    let paths = Vec::from_iter(paths.into_iter().map(String::as_str));
    (!paths.is_empty()).then(|| {
        format!(
            "every user of the cluster and of its machines can read the files that it ships, \
             including private files and variable files: {}; list them in .fleetignore, or move \
             them to credentials/",
            names(&paths)
        )
    })
}

fn about_interpreters(tree: &LocalTree, file: &UnitFile) -> Option<String> {
    let scripts = tree.types.iter().filter_map(|(path, found)| match found {
        // "#! coding: utf-8" names no interpreter
        FileType::Script(interpreter)
            if !interpreter.ends_with(':')
                && !may_exist(tree, interpreter)
                && !has_own_interpreter(tree, file, path) =>
        {
            Some((path.as_str(), interpreter))
        }
        _ => None,
    });
    let (paths, interpreters): (Vec<&str>, Vec<&String>) = scripts.unzip();
    Some(format!(
        "the #! line of {} names an interpreter such as {}, which a machine is unlikely to have; \
         run the script as an argument of its interpreter in {DIRECTORY}/%N",
        names(&paths),
        interpreters.first()?
    ))
}

/// Whether the `#!` line of a script does not matter: the unit runs a program from the script's
/// directory, such as `venv/bin/python3`, and never the script itself.
fn has_own_interpreter(tree: &LocalTree, file: &UnitFile, script: &str) -> bool {
    /// Returns `bin/app` for `/opt/fleet/%N/bin/app`.
    fn shipped(word: &str) -> Option<&str> {
        let (_, below) = word.split_once(DIRECTORY)?;
        let (_, path) = below.strip_prefix('/')?.split_once('/')?;
        Some(path.trim_end_matches(['"', '\'', ';']))
    }
    let options = file
        .section("Service")
        .filter(|option| option.name.starts_with("Exec"));
    let commands = Vec::from_iter(options.map(|option| option.value.split_whitespace()));
    let mut programs = commands
        .iter()
        .filter_map(|words| shipped(words.clone().next()?));
    let mut mentioned = commands.iter().cloned().flatten().filter_map(shipped);
    let is_interpreter = |path: &str| {
        Path::new(path).parent() == Path::new(script).parent()
            && !matches!(tree.types.get(path), Some(FileType::Script(_)))
    };
    mentioned.any(is_interpreter) && !programs.any(|program| program == script)
}

/// Whether a machine is likely to have the interpreter of a `#!` line.
///
/// A path such as `/opt/build/venv/bin/python` does not count if the unit ships `venv/bin/python`:
/// pip has written the path that the environment had on the computer where it was made.
fn may_exist(tree: &LocalTree, interpreter: &str) -> bool {
    let mut endings = interpreter
        .match_indices('/')
        .map(|(start, _)| &interpreter[start + 1..]);
    let is_shipped = |path: &str| {
        !path.starts_with("bin/")
            && path.contains('/')
            && tree.manifest.entries().contains_key(path)
    };
    if interpreter.starts_with(DIRECTORY) {
        return !interpreter.contains('%');
    }
    SYSTEM_DIRECTORIES
        .iter()
        .any(|directory| interpreter.starts_with(directory))
        && !endings.any(is_shipped)
}

fn about_modules(tree: &LocalTree) -> Option<String> {
    let mut types = tree.types.iter();
    let (path, _) = types
        .find(|(path, kind)| **kind == FileType::TimedModule && path.contains("__pycache__/"))?;
    Some(format!(
        "Python ignores compiled modules such as {path}, whose source has another time; run \
         \"python3 -m compileall -f --invalidation-mode checked-hash\" on their directory"
    ))
}
