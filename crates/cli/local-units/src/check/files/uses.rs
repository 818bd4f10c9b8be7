//! The paths below `/opt/fleet/%N` that the options of a unit use.

use model::files::{DIRECTORY, Entry, Manifest};
use unitfile::{UnitFile, UnitName, UnitOption, expand_specifiers};

use super::Finding;

/// The characters that end a path in a command line, a list or an assignment.
const DELIMITERS: [char; 13] = [
    ' ', '\t', '"', '\'', ':', ';', ',', ')', '|', '&', '<', '>', '\\',
];
/// The characters that begin something that is replaced later.
const PLACEHOLDERS: [char; 6] = ['%', '$', '*', '?', '[', '{'];
/// The characters before a program that tell systemd how to run it.
const EXEC_PREFIXES: [char; 6] = ['-', '@', '+', '!', ':', '"'];

/// A place at which an option has the directory of the files.
pub(super) struct Use<'a> {
    pub(super) option: &'a UnitOption,
    target: Target,
    /// Whether systemd runs it.
    is_program: bool,
    /// Whether `-` precedes it, so that it need not exist.
    is_optional: bool,
    /// Whether it is one of the directories in a variable such as `PATH`, where a missing one is skipped.
    is_searched: bool,
}

enum Target {
    /// A path in the unit's directory, as far as it is known before the unit runs.
    Path(String),
    /// A mistaken name of the unit's directory, such as `web.service` or `%n` instead of `%N`.
    WrongDirectory(String),
}

impl Use<'_> {
    pub(super) fn path(&self) -> Option<&str> {
        match &self.target {
            Target::Path(path) => Some(path),
            Target::WrongDirectory(_) => None,
        }
    }
}

/// Finds the paths in a unit's options that lead to its shipped files.
///
/// With `has_files`, `/opt/fleet/web` leads to the files of `web.service` as `/opt/fleet/%N` does,
/// and `/opt/fleet/web.service` is a wrong directory. Otherwise only `%N` leads to them, because
/// the machines may have a directory `/opt/fleet/web` of their own.
pub(super) fn find<'a>(unit: &UnitName, file: &'a UnitFile, has_files: bool) -> Vec<Use<'a>> {
    let expand = |text: &str| match unit.instance() {
        Some(_) if !unit.is_template() => expand_specifiers(text, unit),
        _ => text.replace("%p", unit.prefix()),
    };
    let own = format!("{}@%i", unit.prefix());
    let is_own = |name: &str| {
        let is_spelt_out = !unit.is_template() && expand(name) == unit.stem();
        name == "%N" || has_files && (is_spelt_out || expand(name) == own)
    };
    let is_wrong =
        |name: &str| name == "%n" || [unit.prefix(), unit.as_str()].contains(&&*expand(name));
    let prefix = format!("{DIRECTORY}/");
    let mut uses = Vec::new();
    for option in file.read_options() {
        for (start, _) in option.value.match_indices(&prefix) {
            let (before, rest) = (
                &option.value[..start],
                &option.value[start + prefix.len()..],
            );
            let word = rest.split(DELIMITERS).next().unwrap_or_default();
            let (name, path) = word.split_once('/').unwrap_or((word, ""));
            let target = if is_own(name) {
                Target::Path(known_part(&expand(path)).to_owned())
            } else if has_files && is_wrong(name) {
                Target::WrongDirectory(name.to_owned())
            } else {
                continue;
            };
            let is_first = before.trim_start_matches(EXEC_PREFIXES).is_empty();
            let is_in_list = before.ends_with(':') || rest[word.len()..].starts_with(':');
            let is_path_variable = before
                .rsplit_once('=')
                .is_some_and(|(variable, _)| variable.ends_with("PATH"));
            uses.push(Use {
                option,
                target,
                is_program: is_first && option.name.starts_with("Exec"),
                is_optional: before.ends_with('-') || option.name.starts_with("Condition"),
                is_searched: option.name == "Environment" && is_in_list && is_path_variable,
            });
        }
    }
    uses
}

/// The directories of a path that precede the first variable, specifier or pattern: `conf` for
/// `conf/app-$ENV.ini`. A path without any of these is returned whole.
fn known_part(path: &str) -> &str {
    match path.find(PLACEHOLDERS) {
        Some(start) => path[..start]
            .rsplit_once('/')
            .map_or("", |(known, _)| known),
        None => path,
    }
}

/// The uses that will fail with these files.
pub(super) fn problems<'a>(uses: &[Use<'a>], manifest: Option<&Manifest>) -> Vec<Finding<'a>> {
    let finding = |used: &Use<'a>| Some((used.option, problem(used, manifest)?));
    uses.iter().filter_map(finding).collect()
}

fn problem(found: &Use<'_>, manifest: Option<&Manifest>) -> Option<String> {
    let path = match &found.target {
        Target::Path(path) => path,
        Target::WrongDirectory(name) => {
            return Some(format!(
                "the files of the unit are in {DIRECTORY}/%N, not in {DIRECTORY}/{name}"
            ));
        }
    };
    let Some(manifest) = manifest else {
        let message = format!("{DIRECTORY}/%N does not exist without Files= in [X-Fleet]");
        return (!found.is_optional).then_some(message);
    };
    match manifest.resolve(path) {
        Some((_, Entry::File { executable, .. })) if found.is_program && !executable => {
            Some(format!("{path} is not executable; run \"chmod +x\" on it"))
        }
        None if found.is_optional || found.is_searched => None,
        None if !continues_after_delimiter(manifest, path) => {
            Some(format!("Files= does not provide {path}"))
        }
        _ => None,
    }
}

/// Whether `path` may be a shipped file's name that was cut off at a delimiter, as `my` is for
/// `my app.conf`.
fn continues_after_delimiter(manifest: &Manifest, path: &str) -> bool {
    let later = manifest.entries().range(path.to_owned()..);
    let mut rests = later.map_while(|(name, _)| name.strip_prefix(path));
    rests.any(|rest| rest.starts_with(DELIMITERS))
}
