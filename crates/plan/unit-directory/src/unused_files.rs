//! Files that have no effect, and files that were meant to become unit files.

use std::collections::BTreeMap;
use std::path::Path;

use api_types::warning::{Warning, WarningKind};
use model::Cluster;
use model::deployment::{Action, Content, CredentialAction};
use unitfile::UnitType;

use crate::{Refusal, UnitDirectory};

/// The number of ignored files that are named.
const MAX_IGNORED: usize = 20;

/// The endings of the input of template engines.
const TEMPLATE_ENDINGS: [&str; 12] = [
    "envsubst", "epp", "erb", "gotmpl", "hbs", "j2", "jinja", "jinja2", "mustache", "template",
    "tmpl", "tpl",
];

/// The endings with which people set a unit file aside.
const DISABLED_ENDINGS: [&str; 7] = [
    "bak", "disable", "disabled", "off", "old", "orig", "removed",
];

/// Refuses a directory that has a Compose file, and neither units nor credentials.
pub(crate) fn check_compose(directory: &UnitDirectory) -> Result<(), Refusal> {
    let is_compose = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let name = name
            .trim_start_matches("docker-")
            .trim_start_matches("podman-");
        name.starts_with("compose.") && (name.ends_with(".yaml") || name.ends_with(".yml"))
    };
    let is_empty = directory.units().next().is_none() && directory.credentials.is_empty();
    match directory
        .ignored
        .iter()
        .find(|path| is_empty && is_compose(path))
    {
        Some(path) => Err(Refusal::new(format!(
            "the directory has no unit file, and the cluster does not run Compose files; write \
             Quadlets with \"fleetctl convert {} DIRECTORY\", and apply that directory",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// Refuses to prune a whole set if the step that should have produced its unit files has failed.
pub(crate) fn check_pruning(directory: &UnitDirectory, content: &Content) -> Result<(), Refusal> {
    let mut credentials = content.credentials.iter();
    let prunes = content
        .units
        .iter()
        .any(|unit| unit.action == Action::Remove)
        || credentials.any(|credential| credential.action == CredentialAction::Delete);
    if !prunes || directory.units().next().is_some() {
        return Ok(());
    }
    let is_source = |path: &Path| {
        has_ending(path, &TEMPLATE_ENDINGS)
            || (intended_unit(path).is_some() && !has_ending(path, &DISABLED_ENDINGS))
    };
    match directory.ignored.iter().find(|path| is_source(path)) {
        Some(path) => Err(Refusal::new(format!(
            "the directory has no unit file, but {} looks like the source of one: --prune would \
             remove the whole set; produce the unit files first, or apply an empty directory",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// The warnings about files that have no effect.
pub(crate) fn unused_files(
    directory: &UnitDirectory,
    content: &Content,
    cluster: &Cluster,
) -> Vec<Warning> {
    let unused = directory
        .instances_with_drop_ins()
        .filter(|name| content.unit(name.as_str()).is_none() && !cluster.units.contains_key(name));
    let mut warnings: Vec<Warning> = unused
        .map(|name| {
            WarningKind::UnusedFile
                .says(format!("{name}.d has no effect: there is no such instance"))
        })
        .collect();
    let ignored = &directory.ignored;
    let sources: BTreeMap<&str, &Path> = ignored
        .iter()
        .filter_map(|path| Some((intended_unit(path)?, path.as_path())))
        .collect();
    for (unit, path) in sources {
        if content
            .unit(unit)
            .is_some_and(|planned| planned.action == Action::Remove)
        {
            warnings.push(WarningKind::UnusedFile.says(format!(
                "{unit} is removed: {} is not a unit file",
                path.display()
            )));
        }
    }
    let listed = ignored.iter().take(MAX_IGNORED);
    let mut names: Vec<String> = listed.map(|path| path.display().to_string()).collect();
    if ignored.len() > MAX_IGNORED {
        names.push(format!("and {} more", ignored.len() - MAX_IGNORED));
    }
    if !names.is_empty() {
        let names = names.join(", ");
        warnings.push(Warning::note(format!(
            "Ignored files that are not unit files: {names}"
        )));
    }
    warnings
}

/// The unit that a file seems meant for, such as `db.service` for `db.service.j2`. `None` for an
/// editor's copy such as `db.service~`.
fn intended_unit(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    let ends = name.match_indices(['.', '-', '_']).map(|(end, _)| end);
    let mut beginnings = ends.map(|end| &name[..end]).chain([name]);
    beginnings.find(|beginning| {
        let suffix = beginning.rsplit_once('.').map(|(_, suffix)| suffix);
        suffix.and_then(UnitType::from_suffix).is_some()
    })
}

fn has_ending(path: &Path, endings: &[&str]) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let ending = name.and_then(|name| name.rsplit_once('.'));
    ending.is_some_and(|(_, ending)| endings.contains(&ending.to_lowercase().as_str()))
}
