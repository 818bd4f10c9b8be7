//! Turns the output of `docker compose config` back into what its source said.
//!
//! Compose prints each key in its long syntax, and adds the names that Docker would use. By default
//! it also resolves paths, variables, `env_file` and profiles for the computer that it runs on.

use std::collections::BTreeSet;

use crate::variables::{COMMANDS, Variables};
use crate::yaml::{Node, Value};
use crate::{PRINT_COMMAND, Problem};

/// The shortest secret that is searched in commands. A shorter one could match by chance.
const MIN_SECRET_LENGTH: usize = 6;

/// Limits how much a command grows when names replace values.
const MAX_NAME_LENGTH: usize = 100;

/// Undoes what Compose has added to a document that it has printed. Any other document stays as it
/// is. `directory` is the absolute path of the project.
pub(crate) fn restore(
    document: &mut Node,
    directory: &str,
    variables: &Variables<'_>,
    notes: &mut BTreeSet<Problem>,
) {
    let services = document
        .get("services")
        .map(Node::children)
        .unwrap_or_default();
    let Some(name) = document
        .get("name")
        .filter(|_| {
            services.iter().all(|service| is_printed(service)) && has_derived_name(document)
        })
        .cloned()
    else {
        return;
    };
    // `name` is directly followed by `services` only if Compose has filled in the variables; with
    // `--no-interpolate`, it sorts the keys
    let is_resolved = document.keys().starts_with(&["name", "services"]);
    let images = String::from_iter(
        services
            .iter()
            .filter_map(|service| Some(service.get("image")?.text())),
    );
    // skip secrets that occur in the name of an image: `postgres` in a command may be the program
    let mut secrets = variables.secrets();
    secrets.retain(|(name, value)| {
        name.len() <= MAX_NAME_LENGTH && value.len() >= MIN_SECRET_LENGTH && !images.contains(value)
    });
    for kind in ["networks", "volumes", "secrets", "configs"] {
        for (key, definition) in document.entries_mut(kind) {
            let is_default = definition
                .get("name")
                .is_some_and(|given| given.text() == format!("{}_{key}", name.text()));
            if is_default && definition.get("external").is_none() {
                definition.take("name");
            }
        }
    }
    for (_, service) in document.entries_mut("services") {
        restore_paths(service, directory, notes);
        if is_resolved {
            restore_secrets(service, &secrets);
            // only the services of active profiles are printed, with this key first
            if service.keys().starts_with(&["profiles"]) {
                service.take("profiles");
            }
        }
    }
    if is_resolved {
        notes.insert(name.problem(format!(
            "Compose has filled in .env and env_file, so all of \"environment\" becomes credentials; \
             look for secrets in the Quadlets, or convert the output of \"{PRINT_COMMAND}\""
        )));
    }
}

/// Whether a network has the name that Compose derives. A person has no reason to write that.
fn has_derived_name(document: &Node) -> bool {
    let project = document.get("name").map(Node::text).unwrap_or_default();
    document.get("networks").is_some_and(|networks| {
        networks.keys().into_iter().any(|key| {
            let name = networks.get(key).and_then(|network| network.get("name"));
            name.is_some_and(|given| given.text() == format!("{project}_{key}"))
        })
    })
}

/// Whether a service has the long syntax throughout, and its keys in Compose's order.
fn is_printed(service: &Node) -> bool {
    let keys = service.keys();
    let sorted = [
        "build",
        "command",
        "depends_on",
        "environment",
        "healthcheck",
        "image",
        "network_mode",
        "networks",
        "ports",
        "restart",
        "volumes",
    ];
    // a value with a variable may stay as it was written
    let is_long = |value: &Node| value.is_map() || value.text().contains('$');
    let lists = ["ports", "volumes", "secrets"]
        .iter()
        .filter_map(|key| service.get(key));
    (service.get("networks").is_some_and(Node::is_map) || keys.contains(&"network_mode"))
        && keys.iter().filter(|key| sorted.contains(key)).is_sorted()
        && lists.flat_map(Node::children).all(is_long)
}

/// Makes the paths below `directory` relative again: `/src/shop/data` becomes `./data`.
fn restore_paths(service: &mut Node, directory: &str, notes: &mut BTreeSet<Problem>) {
    let restore = |path: &mut Node| {
        let below = path.text().strip_prefix(directory);
        if let Some(below) = below.filter(|rest| rest.is_empty() || rest.starts_with('/')) {
            path.value = Value::Text(format!(".{below}"));
        }
    };
    if let Some(context) = service
        .get_mut("build")
        .and_then(|build| build.get_mut("context"))
    {
        restore(context);
    }
    let mounts = service
        .get_mut("volumes")
        .into_iter()
        .flat_map(Node::children_mut);
    for source in mounts.filter_map(|mount| mount.get_mut("source")) {
        restore(source);
        let path = source.text();
        if path.starts_with('/') && !crate::mounts::is_of_system(path) {
            notes.insert(source.problem(format!(
                "{path} is taken for a path of the machine; if it belongs to the project, put this file into the project's directory"
            )));
        }
    }
}

fn restore_secrets(service: &mut Node, secrets: &[(&str, &str)]) {
    for (_, value) in service.entries_mut("environment") {
        value.has_secret = true;
    }
    for key in COMMANDS {
        if let Some(command) = service.get_mut(key) {
            restore_variables(command, secrets);
        }
    }
}

/// In each text below `node`, replaces each secret with its `${NAME}`.
fn restore_variables(node: &mut Node, secrets: &[(&str, &str)]) {
    if let Value::Text(text) = &mut node.value {
        *text = with_variables(text, secrets);
    }
    for child in node.children_mut() {
        restore_variables(child, secrets);
    }
}

/// Replaces the longest secret first, because it may contain a shorter one, and then searches the
/// text around it.
fn with_variables(text: &str, secrets: &[(&str, &str)]) -> String {
    let printed = secrets
        .iter()
        .map(|(name, value)| (name, value.replace('$', "$$")));
    let found = printed.filter(|(_, value)| !value.is_empty() && text.contains(value));
    let Some((name, longest)) = found.max_by_key(|(_, value)| value.len()) else {
        return text.to_owned();
    };
    let around = text
        .split(&longest)
        .map(|part| with_variables(part, secrets));
    Vec::from_iter(around).join(&format!("${{{name}}}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_secret_of_a_command_becomes_its_variable() {
        let secrets = [
            ("PASSWORD", "hunter2"),
            ("TOKEN", "hunter2$x"),
            ("KEY", "TOK"),
        ];
        assert_eq!(
            super::with_variables("app hunter2 hunter2$$x hunter2", &secrets),
            "app ${PASSWORD} ${TOKEN} ${PASSWORD}"
        );
    }
}
