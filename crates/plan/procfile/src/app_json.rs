//! Reads `app.json`. Each key is converted, known to change nothing, or reported.
//!
//! `app.json` is the manifest of an application on Heroku or Dokku.

use model::requirements::MAX_INSTANCES;
use serde_json::Value;

use crate::processes::{Check, Probe, Process};
use crate::{
    Converter, Place, Postgres, Problem, RELEASE, WEB, cron, environment, read, safe_name,
};

const FILE: &str = "app.json";
/// The default of `HealthCheckStartSec=`.
const DEFAULT_START_SECONDS: u64 = 90;

/// These describe the application to people, or concern only Heroku's own machines.
const WITHOUT_EFFECT: [&str; 11] = [
    "$schema",
    "description",
    "environments",
    "image",
    "keywords",
    "logo",
    "name",
    "repository",
    "stack",
    "success_url",
    "website",
];

/// A value of the document, and where its key is.
#[derive(Clone, Copy)]
struct Node<'a> {
    value: &'a Value,
    text: &'a str,
    offset: usize,
}

impl<'a> Node<'a> {
    fn place(self) -> Place {
        Place::new(FILE, 1 + self.text[..self.offset].matches('\n').count())
    }

    /// Places a child at the next occurrence of `token`, because serde_json keeps no positions.
    fn child(self, value: &'a Value, token: &str) -> Node<'a> {
        let distance = self.text[self.offset..]
            .find(token)
            .map_or(0, |start| start + token.len());
        Node {
            value,
            offset: self.offset + distance,
            ..self
        }
    }

    fn get(self, key: &str) -> Node<'a> {
        self.child(&self.value[key], &format!("\"{key}\""))
    }

    fn entries(self) -> impl Iterator<Item = (&'a str, Node<'a>)> {
        let keys = self
            .value
            .as_object()
            .into_iter()
            .flat_map(|object| object.keys());
        keys.map(move |key| (key.as_str(), self.get(key)))
    }

    fn items(self) -> impl Iterator<Item = Node<'a>> {
        self.value
            .as_array()
            .into_iter()
            .flatten()
            .scan(self, |previous, value| {
                let token = if value.is_object() {
                    "{".to_owned()
                } else {
                    value.to_string()
                };
                *previous = previous.child(value, &token);
                Some(*previous)
            })
    }

    /// A string, or the string at a key of an object.
    fn text_or(self, key: &str) -> Option<&'a str> {
        self.value.as_str().or(self.value[key].as_str())
    }
}

impl Converter<'_> {
    pub(crate) fn read_app_json(&mut self) -> Result<(), Problem> {
        let Some(text) = &read(self.project, FILE)?.filter(|text| !text.trim().is_empty()) else {
            return Ok(());
        };
        let document: serde_json::Map<String, Value> =
            serde_json::from_str(text).map_err(|error| {
                Place::new(FILE, error.line()).says(format!("invalid JSON: {error}"))
            })?;
        let root = Node {
            value: &Value::Object(document),
            text,
            offset: 0,
        };
        for (key, node) in root.entries() {
            match (key, node.value) {
                ("addons", Value::Array(_)) => node.items().for_each(|item| self.read_addon(item)),
                ("cron", Value::Array(_)) => (1..)
                    .zip(node.items())
                    .for_each(|(number, item)| self.read_job(number, item)),
                ("env", Value::Object(_)) => node
                    .entries()
                    .for_each(|(name, item)| self.read_variable(name, item)),
                ("formation", Value::Object(_)) => node
                    .entries()
                    .for_each(|(name, item)| self.read_formation(name, item)),
                ("healthchecks", Value::Object(_)) => node
                    .entries()
                    .for_each(|(name, list)| self.read_checks(name, list)),
                ("scripts", Value::Object(_)) => self.read_scripts(node),
                ("buildpacks", _) => self.note(
                    node.place(),
                    "buildpacks are not run; a Dockerfile builds the project, and --dockerfile writes one",
                ),
                _ if WITHOUT_EFFECT.contains(&key) => {}
                _ => self.report_key(key, node),
            }
        }
        Ok(())
    }

    fn report_key(&mut self, key: &str, node: Node<'_>) {
        self.leave_out(
            node.place(),
            format!("{key} is not converted; correct or remove it, or edit the units"),
        );
    }

    /// Names something without which the application still runs. Without `--dockerfile`, it is a
    /// problem: scripts for 1.6.0 may rely on the exit code.
    fn leave_out(&mut self, place: Place, message: String) {
        if self.result.has_written_dockerfile {
            self.note(place, message);
        } else {
            self.report(place, message);
        }
    }

    /// Finds a process of the Procfile. Reports a problem at `node` if there is none.
    fn process(&mut self, name: &str, node: Node<'_>) -> Option<&mut Process> {
        if !self.processes.contains_key(&safe_name(name)) {
            self.report(
                node.place(),
                format!("there is no process {name}; add it to the Procfile"),
            );
        }
        self.processes.get_mut(&safe_name(name))
    }

    fn read_addon(&mut self, node: Node<'_>) {
        let plan = node.text_or("plan").unwrap_or_default();
        match plan.split(':').next() {
            Some("heroku-postgresql" | "dokku-postgres") => {
                _ = self.options.postgres.get_or_insert(Postgres::Volume)
            }
            Some("heroku-redis" | "dokku-redis") => self.options.has_redis = true,
            _ => self.leave_out(
                node.place(),
                format!("the add-on {plan} is not converted; put its address into the credential"),
            ),
        }
    }

    fn read_job(&mut self, number: usize, node: Node<'_>) {
        let Some(command) = node.value["command"].as_str() else {
            return self.report(node.place(), "the job has no command");
        };
        let Some(schedule) = node.value["schedule"]
            .as_str()
            .and_then(cron::calendar_times)
        else {
            return self.report(
                node.get("schedule").place(),
                "expected a schedule such as \"30 3 * * *\" or \"@daily\"",
            );
        };
        for (key, item) in node.entries() {
            match key {
                "command" | "schedule" => {}
                // systemd never starts a job that is still running
                "concurrency_policy" if item.value == "forbid" => {}
                "maintenance" if item.value == false => {}
                "maintenance" => {
                    return self.note(item.place(), "the job is in maintenance, and gets no timer");
                }
                _ => self.report_key(key, item),
            }
        }
        let name = format!("cron-{number}");
        if self.processes.contains_key(&name) {
            return self.report(
                node.place(),
                format!("the job needs the name {name}; rename that process"),
            );
        }
        // as in Dokku, the command may be the name of a process, which then runs only as this job
        let mut named: Option<String> = None;
        if command != WEB
            && let Some(process) = self.processes.get_mut(command)
        {
            process.instances.get_or_insert(0);
            named.clone_from(&process.command);
        }
        self.processes.insert(
            name,
            Process {
                schedule,
                ..Process::running(named.as_deref().unwrap_or(command))
            },
        );
    }

    /// Reads one entry of `env`, unless `.env` or an add-on provides the variable already.
    fn read_variable(&mut self, name: &str, node: Node<'_>) {
        if node.value["generator"] == "secret" && environment::is_name(name) {
            return self.generate_secret(name, node.place());
        }
        let is_provided =
            self.variables.contains_key(name) || self.addons().any(|addon| addon.variable == name);
        if is_provided {
            return;
        }
        if !environment::is_name(name) {
            return self.report_key(name, node);
        }
        let given = if node.value.is_object() {
            &node.value["value"]
        } else {
            node.value
        };
        let value = match given {
            Value::String(text) => text.clone(),
            Value::Null if node.value["required"] == false => return,
            Value::Null => {
                let credential = format!("credentials/{}.env", self.options.name);
                return self.report(
                    node.place(),
                    format!("{name} needs a value; add it to {credential}"),
                );
            }
            other => other.to_string(),
        };
        self.variables
            .insert(name.to_owned(), (node.place(), value));
    }

    fn read_formation(&mut self, name: &str, node: Node<'_>) {
        if !node.value.is_object() {
            self.report_key(name, node);
        }
        for (key, item) in node.entries() {
            match (key, item.value.as_u64()) {
                ("quantity", Some(count)) if count <= MAX_INSTANCES.into() => {
                    if let Some(process) = self.process(name, node) {
                        process.instances = Some(count);
                    }
                }
                ("size" | "max_parallel", _) => {}
                _ => self.report_key(key, item),
            }
        }
    }

    /// Reads the health checks of a process. A unit has only one check, so the first one with a
    /// path or a command counts.
    fn read_checks(&mut self, name: &str, list: Node<'_>) {
        if !list.value.is_array() {
            self.report_key(name, list);
        }
        for node in list.items() {
            let check = self.read_check(name, node);
            match self.process(name, list) {
                Some(process) if process.check.probe == Probe::Unspecified => process.check = check,
                Some(process)
                    if check.probe != Probe::Unspecified && check.probe != process.check.probe =>
                {
                    self.note(
                        node.place(),
                        "a unit has one health check, so only the first one counts",
                    );
                }
                _ => {}
            }
        }
    }

    fn read_check(&mut self, process: &str, node: Node<'_>) -> Check {
        let is_word = |text: &str| {
            text.chars()
                .all(|char| char.is_ascii_graphic() && !"$\\".contains(char))
        };
        let mut check = Check::default();
        for (key, item) in node.entries() {
            match (key, item.value) {
                ("path", Value::String(path))
                    if process == WEB && path.starts_with('/') && is_word(path) =>
                {
                    check.probe = Probe::Path(path.clone())
                }
                ("command", Value::Array(words))
                    if !words.is_empty() && words.iter().all(Value::is_string) =>
                {
                    check.probe = Probe::Command(
                        words
                            .iter()
                            .filter_map(Value::as_str)
                            .map(str::to_owned)
                            .collect(),
                    );
                }
                ("httpHeaders", Value::Array(headers))
                    if headers.len() == 1 && headers[0]["name"] == "Host" =>
                {
                    check.host = headers[0]["value"]
                        .as_str()
                        .filter(|host| is_word(host))
                        .map(str::to_owned);
                }
                ("timeout", time) if time.as_u64() > Some(0) => {
                    check.timing.push(format!("HealthCheckTimeoutSec={time}"))
                }
                ("wait", time) if time.as_u64() > Some(0) => {
                    check.timing.push(format!("HealthCheckIntervalSec={time}"))
                }
                ("uptime", time) if time.is_u64() => {
                    check.timing.push(format!("UpdateSettleSec={time}"))
                }
                ("attempts" | "initialDelay", Value::Number(_))
                | ("type" | "name" | "description" | "listening", _) => {}
                ("scheme", scheme) if scheme == "http" => {}
                ("port", port) if port.as_u64() == Some(self.runtime.port().into()) => {}
                _ => self.report_key(key, item),
            }
        }
        // Allow as much time for the start as Dokku would, with its defaults: 20 attempts with a
        // wait of 5 s and an initial delay of 10 s give 110 s.
        let number = |key, default| node.value[key].as_u64().unwrap_or(default);
        let patience = number("attempts", 3)
            .saturating_mul(number("wait", 5))
            .saturating_add(number("initialDelay", 0));
        check.timing.extend(
            (patience > DEFAULT_START_SECONDS).then(|| format!("HealthCheckStartSec={patience}")),
        );
        check
    }

    fn read_scripts(&mut self, scripts: Node<'_>) {
        for (key, node) in scripts.entries() {
            match (key, node.text_or("command")) {
                ("dokku", None) => self.read_scripts(node),
                ("predeploy", Some(command)) => {
                    let release = self.processes.entry(RELEASE.to_owned()).or_default();
                    let later = release.command.take();
                    release.command = Some(later.map_or(command.to_owned(), |later| {
                        format!("({command}) && ({later})")
                    }));
                    self.note(node.place(), "predeploy runs in the job release, and the files that it writes are not kept");
                }
                ("postdeploy", Some(command)) => {
                    self.note(node.place(), format!("postdeploy is not run; after the deployment, run \"fleetctl exec web {command}\""));
                }
                ("pr-predestroy" | "test" | "test-setup", _) => {}
                _ => self.report_key(key, node),
            }
        }
    }
}
