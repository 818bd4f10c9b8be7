//! The variables of a service. Those that may be secret become a credential.

use std::collections::{BTreeMap, BTreeSet};

use model::credentials::is_secret;

use crate::unit::{Unit, safe_name};
use crate::variables::kept_in;
use crate::yaml::{Node, Value};
use crate::{Converter, Entry, Output};

impl Converter<'_> {
    pub(crate) fn convert_environment(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        let mut secrets = BTreeMap::new();
        for file in service.take_items("env_file") {
            secrets.extend(self.read_env_file(&file));
        }
        for (variable, value) in self.with_values(service.take_entries("environment")) {
            let text = value.text();
            secrets.remove(&variable);
            if value.has_secret || is_secret(&variable) || has_login(text) {
                secrets.insert(variable, text.to_owned());
            } else {
                unit.add_words("Environment", &[format!("{variable}={text}")]);
            }
        }
        let (own_name, mut lines) = (self.own_name(name), String::new());
        for (variable, value) in secrets {
            // podman's environment files have no quoting
            if value.contains(['\n', '\r']) {
                let credential = format!("{own_name}-{}", safe_name(&variable));
                unit.add(
                    "Secret",
                    &format!("{credential},type=env,target={variable}"),
                );
                self.write(
                    service.line,
                    format!("credentials/{credential}"),
                    Output::Text(value),
                );
            } else {
                lines.extend([&variable, "=", &value, "\n"]);
            }
        }
        if !lines.is_empty() {
            unit.add_to(
                "Container",
                "EnvironmentFile",
                &format!("%d/{own_name}.env"),
            );
            self.write(
                service.line,
                format!("credentials/{own_name}.env"),
                Output::Text(lines),
            );
        }
    }

    /// Writes the secrets that a service's commands use to a credential, which becomes an
    /// environment file. The Quadlet has only `${NAME}`, and systemd fills in the value.
    pub(crate) fn convert_command_secrets(&mut self, name: &str, service: &Node, unit: &mut Unit) {
        let nodes = service.descendants().into_iter();
        let kept = BTreeSet::from_iter(nodes.flat_map(|it| kept_in(it.text())));
        let line = |variable| Some(format!("{variable}={}\n", self.variables.get(variable)?));
        let lines = String::from_iter(kept.into_iter().filter_map(line));
        if !lines.is_empty() {
            let credential = format!("{}-command.env", self.own_name(name));
            unit.add_to("Service", "LoadCredential", &credential);
            unit.add_to("Service", "EnvironmentFile", &format!("%d/{credential}"));
            self.write(
                service.line,
                format!("credentials/{credential}"),
                Output::Text(lines),
            );
        }
    }

    fn read_env_file(&mut self, file: &Node) -> BTreeMap<String, String> {
        self.note_ignored(file, "env_file", &["path", "required", "format"]);
        let path = file.get("path").unwrap_or(file).text();
        let is_optional = file.get("required").is_some_and(|it| !it.is_true());
        if is_optional && self.project.entry(path) == Entry::Nothing {
            return BTreeMap::new();
        }
        if let Some(format) = file.get("format") {
            self.report(
                format,
                format!("{path} is read with quotes and variables; check the credential"),
            );
        }
        self.variables.read_file(path).unwrap_or_else(|error| {
            self.report(file, error);
            BTreeMap::new()
        })
    }

    /// Resolves values as Compose does. A variable without a value gets it from the caller's
    /// environment or `.env`, or is left out. Unquoted numbers and booleans are normalized.
    pub(crate) fn with_values(&mut self, entries: Vec<(String, Node)>) -> Vec<(String, Node)> {
        let complete = entries.into_iter().filter_map(|(variable, mut node)| {
            if matches!(node.value, Value::Null) {
                node.value = Value::Text(self.variables.get(&variable)?);
            } else if let Some(value) = crate::types::resolved(&node) {
                self.note(&node, format!("{variable} is rewritten as a number or a boolean, as Compose does; add quotes to keep its spelling"));
                node.value = Value::Text(value);
            }
            Some((variable, node))
        });
        complete.collect()
    }
}

/// Whether a value has a password in a URL or in a connection string.
fn has_login(value: &str) -> bool {
    let login = value
        .split_once("://")
        .and_then(|(_, rest)| rest.split_once('@'));
    login.is_some_and(|(login, _)| login.contains(':'))
        || value.to_lowercase().contains("password=")
}
