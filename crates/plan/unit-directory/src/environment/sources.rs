//! Where a unit gets its variables.

use std::collections::{BTreeMap, BTreeSet};

use model::credentials::{
    EnvironmentFile, UsedCredential, credential_name, environment_files, used_credentials,
};
use model::files::words;
use quadlet::{Quadlet, QuadletKind};
use unitfile::UnitFile;

use super::syntax::{Readers, is_name};

/// The sources of the variables of one unit file.
#[derive(Default)]
pub(super) struct Sources {
    /// The credentials in `EnvironmentFile=`, each with the program that parses it.
    pub(super) files: Vec<(UsedCredential, Readers)>,
    /// The variables that the unit file sets itself.
    pub(super) inline: BTreeSet<String>,
    /// Those of `inline` that take precedence over the files. podman prefers a container's own
    /// options, whereas systemd prefers the files.
    pub(super) preferred: BTreeSet<String>,
    /// The variables in `UnsetEnvironment=`.
    pub(super) unset: BTreeSet<String>,
}

impl Sources {
    pub(super) fn of(file: &UnitFile) -> Self {
        let (used, mut sources) = (used_credentials(file), Sources::default());
        let find = |id: &str, readers| {
            let name = credential_name(file, id);
            Some((used.iter().find(|it| it.name == name)?.clone(), readers))
        };
        for entry in environment_files(file, &used) {
            if let EnvironmentFile::Credential(id) = entry {
                sources.files.extend(find(&id, Readers::Systemd));
            }
        }
        for line in file.values("Service", "Environment") {
            if line.trim().is_empty() {
                sources.inline.clear();
            }
            let assignments = words(line);
            let names = assignments.iter().filter_map(|word| assigned_name(word));
            sources.inline.extend(names);
        }
        sources.unset = file
            .values("Service", "UnsetEnvironment")
            .flat_map(words)
            .collect();
        if let Some(container) = Quadlet::of(file).filter(|it| it.kind() == QuadletKind::Container)
        {
            let paths = container.words("EnvironmentFile");
            let ids = paths.iter().filter_map(|path| path.strip_prefix("%d/"));
            let files = ids.filter_map(|id| find(id, Readers::Podman));
            sources.files.extend(files);
            let (assignments, secrets) =
                (container.words("Environment"), container.words("Secret"));
            let names = assignments.iter().filter_map(|word| assigned_name(word));
            let secret_names = secrets.iter().filter_map(|word| secret_variable(word));
            let arguments = container
                .words("PodmanArgs")
                .join(" ")
                .replace("--env=", "--env ");
            let arguments = Vec::from_iter(arguments.split(' '));
            let options = arguments
                .windows(2)
                .filter(|it| ["-e", "--env"].contains(&it[0]));
            let in_arguments = options.filter_map(|it| assigned_name(it[1]));
            sources.preferred = names.chain(secret_names).chain(in_arguments).collect();
            sources.inline.extend(sources.preferred.iter().cloned());
        }
        sources
    }
}

/// The credentials from which these unit files read variables, by name.
pub(super) fn readers_of<'a>(
    files: impl IntoIterator<Item = &'a UnitFile>,
) -> BTreeMap<String, Readers> {
    let mut all: BTreeMap<String, Readers> = BTreeMap::new();
    for (used, readers) in files.into_iter().flat_map(|file| Sources::of(file).files) {
        let known = all.entry(used.name).or_insert(readers);
        *known = known.and(readers);
    }
    all
}

fn assigned_name(word: &str) -> Option<String> {
    let (name, _) = word.split_once('=')?;
    is_name(name).then(|| name.to_owned())
}

/// The variable of a secret such as `db-password,type=env,target=PASSWORD`.
fn secret_variable(secret: &str) -> Option<String> {
    let fields = || secret.split(',');
    let target = fields().find_map(|field| field.strip_prefix("target="));
    let name = target.or(fields().next())?;
    (fields().any(|field| field == "type=env") && is_name(name)).then(|| name.to_owned())
}
