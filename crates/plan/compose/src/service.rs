//! Converts a service to a `.container`: its image and command, and the order of the other parts.
//!
//! Each step *takes* the keys that it converts out of the service's node, and `report_rest` reports
//! the keys that remain. A *report* names something that the converted files lack. A *note* names
//! something that works differently than with Compose.

use std::path::Path;

use crate::mounts::Mount;
use crate::unit::Unit;
use crate::yaml::{Node, Value};
use crate::{Converter, Entry, Output, options};

impl Converter<'_> {
    pub(crate) fn convert_services(&mut self) {
        let active = self.variables.get("COMPOSE_PROFILES").unwrap_or_default();
        let is_active = |profile: &Node| {
            active
                .split(',')
                .any(|enabled| ["*", profile.text()].contains(&enabled.trim()))
        };
        for (name, mut service) in std::mem::take(&mut self.services) {
            let profiles = service.take_items("profiles");
            match profiles.first() {
                Some(first) if !profiles.iter().any(is_active) => {
                    self.note(first, format!("{name} is left out, as Compose starts it only on request; set COMPOSE_PROFILES={} to run it", first.text()));
                    self.left_out.insert(name);
                }
                _ => drop(self.services.insert(name, service)),
            }
        }
        self.project_paths = self.find_project_paths();
        for (name, service) in self.services.clone() {
            self.convert_service(&name, service);
        }
    }

    fn convert_service(&mut self, name: &str, mut service: Node) {
        let mut unit = Unit::new("Container");
        self.note_podman_defaults(&service);
        self.convert_image(name, &mut service, &mut unit);
        self.convert_environment(name, &mut service, &mut unit);
        for node in service
            .descendants()
            .into_iter()
            .filter(|node| node.has_secret)
        {
            let message = "this secret appears in the Quadlet, which every viewer of the cluster can read; pass it in \"environment\"";
            self.report(node, message);
        }
        self.convert_command_secrets(name, &service, &mut unit);
        self.convert_command(&mut service, &mut unit);
        self.convert_domains(name, &mut service, &mut unit);
        self.convert_networks(name, &mut service, &mut unit);
        self.convert_mounts(name, &mut service, &mut unit);
        self.convert_secrets(&mut service, &mut unit);
        self.convert_lifecycle(name, &mut service, &mut unit);
        self.convert_logging(&mut service, &mut unit);
        if let Some(develop) = service.take("develop") {
            self.note(
                &develop,
                "\"develop\" serves only \"docker compose watch\", and is left out",
            );
        }
        options::convert(&mut service, &mut unit);
        let template = if self.replicas(name) == 1 { "" } else { "@" };
        let path = format!("{}{template}.container", self.own_name(name));
        self.write_unit(service.line, path, &unit);
        self.report_rest(service, name);
    }

    /// Notes where podman differs from Docker and has no option for that. `ReadOnlyTmpfs=false` would
    /// also close `/dev` and `/dev/shm`.
    fn note_podman_defaults(&mut self, service: &Node) {
        if let Some(key) = service.get("read_only").filter(|flag| flag.is_true()) {
            self.note(
                key,
                "podman keeps /run, /tmp and /var/tmp writable, in memory",
            );
        }
        let mut mounts = service
            .get("volumes")
            .into_iter()
            .flat_map(Node::children)
            .map(Mount::of);
        if let Some(key) = service.get("working_dir")
            && !mounts.any(|mount| Path::new(key.text()).starts_with(mount.target))
        {
            self.note(
                key,
                "podman does not create working_dir; if the image lacks it, list it in \"volumes\"",
            );
        }
    }

    /// Converts `logging` with a local driver or `none`. With any other driver, the key stays in
    /// the service, so that it is reported as not converted.
    fn convert_logging(&mut self, service: &mut Node, unit: &mut Unit) {
        let Some(logging) = service.get("logging") else {
            return;
        };
        match logging.get("driver").map_or("local", Node::text) {
            "none" => unit.add("LogDriver", "none"),
            "json-file" | "local" | "journald" => self.note(
                logging,
                "the output goes to the machine's journal, with its limits; \"fleetctl journal\" shows it",
            ),
            _ => return,
        }
        service.take("logging");
    }

    fn convert_image(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        let image = service.take_text("image");
        let policy = service.take("pull_policy").unwrap_or_default();
        match policy.text() {
            "" | "missing" | "if_not_present" => {}
            "never" => unit.add("Pull", "never"),
            _ => self.note(
                &policy,
                "pull_policy is left out: a unit keeps its image until \"fleetctl apply --pull\"",
            ),
        }
        match (service.take("build"), image) {
            (Some(build), _) => unit.add("Image", &self.convert_build(name, build)),
            (None, Some(image)) => unit.add("Image", &self.image_name(&image)),
            (None, None) => self.report(
                service,
                format!("{name} has no image; add \"image\" or \"build\""),
            ),
        }
    }

    /// Returns the value of `Image=`: the `.build` of the service that builds the image, or the
    /// full name. `redis` becomes `docker.io/library/redis`, because podman assumes no registry.
    fn image_name(&self, image: &str) -> String {
        let builds = |service: &Node| {
            service.get("build").is_some()
                && service.get("image").is_some_and(|it| it.text() == image)
        };
        if let Some((builder, _)) = self.services.iter().find(|(_, service)| builds(service)) {
            return format!("{}.build", self.own_name(builder));
        }
        match image.split_once('/') {
            Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => image.to_owned(),
            Some(_) => format!("docker.io/{image}"),
            None => format!("docker.io/library/{image}"),
        }
    }

    /// Returns the name of the `.build`. Its context is a copy in a directory of its own, so that it
    /// does not contain the Quadlets and their credentials.
    fn convert_build(&mut self, name: &str, mut build: Node) -> String {
        let (own_name, mut unit) = (self.own_name(name), Unit::new("Build"));
        let context = &build_context(&build).to_owned();
        build.take_text("context");
        let directory = format!("build/{own_name}");
        unit.add("ImageTag", &format!("localhost/{own_name}"));
        if self.project.entry(context) == Entry::Directory {
            self.write(
                build.line,
                directory.clone(),
                Output::Copy(context.to_owned()),
            );
        } else {
            self.report(
                &build,
                format!("{context} is no directory with files; put the context into {directory}"),
            );
        }
        unit.add("SetWorkingDirectory", &directory);
        let file = build.take_text("dockerfile");
        let file = file
            .as_deref()
            .unwrap_or("Dockerfile")
            .trim_start_matches("./");
        unit.add("File", &format!("{directory}/{file}"));
        if let Some(target) = build.take_text("target") {
            unit.add("Target", &target);
        }
        for (variable, value) in self.with_values(build.take_entries("args")) {
            unit.add_argument(&format!("--build-arg={variable}={}", value.text()));
        }
        let path = format!("{own_name}.build");
        self.write_unit(build.line, path.clone(), &unit);
        if build.is_map() {
            self.report_rest(build, &format!("{name}.build"));
        }
        path
    }

    /// Converts `entrypoint` and `command`. Only the program becomes `Entrypoint=`; its arguments
    /// precede the command in `Exec=`. An empty `entrypoint` clears that of the image.
    fn convert_command(&mut self, service: &mut Node, unit: &mut Unit) {
        let mut words: Vec<String> = Vec::new();
        let entrypoint = service.take("entrypoint");
        if let Some(entrypoint) = entrypoint.filter(|node| !matches!(node.value, Value::Null)) {
            let mut entrypoint = self.words(&entrypoint).into_iter();
            match entrypoint.next() {
                Some(program) if !program.is_empty() => unit.add("Entrypoint", &program),
                _ => unit.add_argument("--entrypoint="),
            }
            words.extend(entrypoint);
        }
        if let Some(command) = service.take("command") {
            words.extend(self.words(&command));
        }
        if !words.is_empty() {
            unit.add_words("Exec", &words);
        }
    }

    /// Splits a command into words as Compose does: with a shell's quotes and escapes, but without
    /// comments or operators.
    fn words(&mut self, command: &Node) -> Vec<String> {
        if let Value::List(items) = &command.value {
            return Vec::from_iter(items.iter().map(|item| item.text().to_owned()));
        }
        // `word` is `None` between words, so that `""` can give an empty word
        let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
        let mut chars = command.text().chars();
        while let Some(char) = chars.next() {
            match (char, quote) {
                ('\\', None | Some('"')) => match chars.next() {
                    None | Some('\n') => {}
                    Some('n') => word.get_or_insert_default().push('\n'),
                    Some('t') => word.get_or_insert_default().push('\t'),
                    Some(escaped) => word.get_or_insert_default().push(escaped),
                },
                ('"' | '\'', None) => {
                    quote = Some(char);
                    word.get_or_insert_default();
                }
                _ if quote == Some(char) => quote = None,
                (' ' | '\t' | '\r' | '\n', None) => words.extend(word.take()),
                (';' | '&' | '|' | '<' | '>', None) => {
                    self.note(command, format!("the program gets {char} and the rest as arguments, which Compose would drop; use sh -c for a shell"));
                    word.get_or_insert_default().push(char);
                }
                _ => word.get_or_insert_default().push(char),
            }
        }
        if quote.is_some() {
            self.report(command, "the command lacks a closing quote");
        }
        words.extend(word);
        words
    }
}

/// The directory from which an image is built.
pub(crate) fn build_context(build: &Node) -> &str {
    match build.get("context").unwrap_or(build).text() {
        "" | "./" => ".",
        context => context,
    }
}
