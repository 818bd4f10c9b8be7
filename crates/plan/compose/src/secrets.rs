//! The `secrets` and `configs` of a service.
//!
//! A service lists *items*: a name, or a map with the name in `source`. The *definition* of that
//! name is at the top level of the Compose file. A secret becomes a credential, a config a shipped
//! file.

use model::credentials::is_secret;

use crate::networks::external_name;
use crate::unit::{Unit, safe_name};
use crate::yaml::Node;
use crate::{Converter, Entry, Output};

/// The keys of a definition that say where its value is.
const SOURCES: [&str; 5] = ["file", "environment", "content", "external", "name"];

impl Converter<'_> {
    pub(crate) fn convert_secrets(&mut self, service: &mut Node, unit: &mut Unit) {
        for secret in service.take_items("secrets") {
            self.convert_secret(secret, unit);
        }
        for config in service.take_items("configs") {
            self.convert_config(config, unit);
        }
    }

    fn convert_secret(&mut self, mut item: Node, unit: &mut Unit) {
        let name = item
            .take_text("source")
            .unwrap_or_else(|| item.text().to_owned());
        let definition = self.secrets.get(&name).cloned().unwrap_or_default();
        self.note_ignored(&definition, &format!("secrets.{name}"), &SOURCES);
        let credential = match external_name(&name, &definition) {
            Some(existing) => existing,
            None => {
                let credential = self.own_name(&name);
                self.write_content(&item, &definition, format!("credentials/{credential}"));
                credential
            }
        };
        let target = item.take_text("target").unwrap_or(name);
        let target = target.strip_prefix("/run/secrets/").unwrap_or(&target);
        let mut value = format!("{credential},target={target}");
        for key in ["uid", "gid"] {
            value.extend(item.take_text(key).map(|id| format!(",{key}={id}")));
        }
        value.extend(self.take_mode(&mut item).map(|it| format!(",mode={it}")));
        unit.add("Secret", &value);
        if item.is_map() {
            self.report_rest(item, "secrets");
        }
    }

    fn convert_config(&mut self, mut item: Node, unit: &mut Unit) {
        let name = item
            .take_text("source")
            .unwrap_or_else(|| item.text().to_owned());
        let definition = self.configs.get(&name).cloned().unwrap_or_default();
        let path = format!("configs/{}", safe_name(&name));
        self.note_ignored(&definition, &format!("configs.{name}"), &SOURCES);
        let (content, variable) = (definition.get("content"), definition.get("environment"));
        let has_secret = content.is_some_and(|content| content.has_secret)
            || variable.is_some_and(|variable| is_secret(variable.text()));
        if has_secret {
            self.note(&definition, format!("{path} has a secret, and every viewer of the cluster can read it; use \"secrets\""));
        }
        self.write_content(&item, &definition, path.clone());
        let target = item.take_text("target").unwrap_or(name);
        let target = target.trim_start_matches('/');
        unit.add("Volume", &format!("./{path}:/{target}:ro"));
        if item.is_map() {
            self.report_rest(item, "configs");
        }
    }

    /// Writes the value of a secret or a config.
    fn write_content(&mut self, item: &Node, definition: &Node, path: String) {
        let text = |key| definition.get(key).map(Node::text);
        let file = text("file").filter(|path| self.project.entry(path) == Entry::File);
        let variable = text("environment").and_then(|variable| self.variables.get(variable));
        let content = text("content").map(str::to_owned).or(variable);
        let copy = file.map(|path| Output::Copy(path.to_owned()));
        let is_external = external_name("", definition).is_some();
        match copy.or(content.map(Output::Text)) {
            Some(output) => self.write(item.line, path, output),
            None if is_external => self.report(
                item,
                format!("the cluster has no external configs; put the value into {path}"),
            ),
            None => self.report(item, format!("its value was not found; put it into {path}")),
        }
    }
}
