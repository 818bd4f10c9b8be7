//! Reads the `Procfile`: one `NAME: COMMAND` on each line.

use crate::command::without_quoted_text;
use crate::migrations::is_migration;
use crate::runtime::Runtime;
use crate::{Converter, Place, Problem, RELEASE, WEB, read, safe_name};

const FILE: &str = "Procfile";

/// By convention, these are for `heroku run`. They end at once without a terminal.
const INTERACTIVE: [&str; 3] = ["console", "rake", "shell"];

/// Heroku and Dokku start no process except `web` unasked, so a Procfile may have tasks that must
/// run only on request. Their names begin with one of these, or have such a word.
const TASKS: [&str; 16] = [
    "backup",
    "bootstrap",
    "createdb",
    "drop",
    "fixtures",
    "flush",
    "init",
    "initdb",
    "load",
    "migrate",
    "migration",
    "migrations",
    "reset",
    "seed",
    "seeds",
    "setup",
];
const TASK_COMMANDS: [&str; 6] = [
    "db:seed",
    "db:reset",
    "db:drop",
    "db:setup",
    "loaddata",
    "manage.py flush",
];

/// The names or commands of processes that work until they are stopped. Some end with success after
/// a number of jobs, and expect a restart.
const WORKERS: [&str; 13] = [
    "beat", "bot", "celery", "clock", "consum", "cron", "job", "listen", "queue", "schedul",
    "serve", "sidekiq", "work",
];

fn is_one_off(name: &str, command: &str) -> bool {
    let is_task = name.split('-').any(|word| TASKS.contains(&word))
        || TASK_COMMANDS.iter().any(|it| command.contains(it))
        || (is_migration(command) && !command.contains(['&', ';']));
    is_task && ![WEB, RELEASE].contains(&name) && !WORKERS.iter().any(|it| name.contains(it))
}

/// One kind of process of the application.
#[derive(Debug, Default)]
pub(crate) struct Process {
    /// A command of the shell; none for that of the image.
    pub(crate) command: Option<String>,
    /// Its line in the Procfile.
    pub(crate) place: Option<Place>,
    /// Whether the command runs in place of the image's `ENTRYPOINT`.
    pub(crate) skips_entrypoint: bool,
    pub(crate) instances: Option<u64>,
    /// The calendar times of a job.
    pub(crate) schedule: Vec<String>,
    pub(crate) check: Check,
}

/// The health check of a process.
#[derive(Debug, Default)]
pub(crate) struct Check {
    pub(crate) probe: Probe,
    pub(crate) host: Option<String>,
    /// Further lines of `[X-Fleet]`.
    pub(crate) timing: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Probe {
    #[default]
    Unspecified,
    Path(String),
    Command(Vec<String>),
}

impl Process {
    /// Whether its name or its command shows that it is meant to keep running.
    pub(crate) fn keeps_running(&self, name: &str) -> bool {
        let command = self.command.as_deref().unwrap_or_default();
        WORKERS
            .iter()
            .any(|it| name.contains(it) || command.contains(it))
    }

    pub(crate) fn running(command: &str) -> Process {
        Process {
            command: Some(command.to_owned()),
            ..Process::default()
        }
    }
}

impl Converter<'_> {
    pub(crate) fn read_procfile(&mut self) -> Result<(), Problem> {
        let text = read(self.project, FILE)?.unwrap_or_default();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if !line.is_empty() && !line.starts_with('#') && !line.starts_with("//") {
                self.read_process(Place::new(FILE, number), line);
            }
        }
        Ok(())
    }

    /// Adds the process `web` if the project needs it, and the Procfile has none.
    pub(crate) fn add_web(&mut self) -> Result<(), Problem> {
        let wants_web = !self.options.domains.is_empty();
        let is_idle = self.processes.keys().all(|name| name == RELEASE);
        if self.processes.contains_key(WEB) || !(wants_web || is_idle) {
            return Ok(());
        }
        // an image runs its own command under that name
        if matches!(&self.runtime, Runtime::Image(image) if Self::has_command(image)) {
            self.processes.entry(WEB.to_owned()).or_default();
        } else if let Some(command) = self.default_web() {
            let place = Place::of_file(FILE);
            self.note(
                place,
                format!("the project has no process web, which therefore runs \"{command}\""),
            );
            self.processes.insert(
                WEB.to_owned(),
                Process {
                    place: Some(place),
                    ..Process::running(&command)
                },
            );
        } else if let Runtime::Image(image) = &self.runtime
            && !self.result.has_written_dockerfile
        {
            let message = "the image has no command; add CMD, or a line \"web:\" to the Procfile";
            self.report(Place::of_file(image.file), message);
            self.processes.entry(WEB.to_owned()).or_default();
        } else if self.processes.is_empty() || wants_web {
            let other = if self.result.has_written_dockerfile {
                ""
            } else {
                ", or a Dockerfile"
            };
            let missing = Place::of_file(FILE).says(format!(
                "the project has no process web; add a line such as \"web: gunicorn app:app\"{other}"
            ));
            return Err(self.result.problems.pop_first().unwrap_or(missing));
        }
        Ok(())
    }

    fn has_earlier_unit(&self, process: &str) -> bool {
        let stem = format!("{}-{process}@.", self.options.name);
        self.options
            .earlier
            .units
            .keys()
            .any(|file| file.starts_with(&stem))
    }

    fn read_process(&mut self, place: Place, line: &str) {
        let (name, command) = line.split_once(':').unwrap_or_default();
        let is_name = name
            .trim_end()
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
        let comment = without_quoted_text(command).replace('\t', " ").find(" #");
        let (name, command) = (
            safe_name(name),
            command[..comment.unwrap_or(command.len())].trim(),
        );
        let is_defined = self.processes.contains_key(&name);
        if !is_name || name.is_empty() || command.is_empty() {
            self.report(
                place,
                "expected NAME: COMMAND, such as \"web: gunicorn app:app\"",
            );
        } else if is_defined {
            self.report(place, format!("{name} is defined twice; remove one line"));
        } else if command.ends_with('\\') {
            self.report(
                place,
                "a command cannot continue on the next line; join the lines",
            );
        } else if command.contains(['\u{a0}', '“', '”']) {
            self.report(
                place,
                "the command has a no-break space or typographic quotes; type it again",
            );
        } else if INTERACTIVE.contains(&name.as_str()) {
            self.note(
                place,
                format!("{name} gets no unit; run \"fleetctl exec web {command}\""),
            );
        } else if is_one_off(&name, command) && !self.has_earlier_unit(&name) {
            self.note(
                place,
                format!("{name} looks like a task for one run, and gets no unit; run \"fleetctl exec web {command}\" when you need it, or call it release"),
            );
        } else {
            let process = Process {
                place: Some(place),
                ..Process::running(command)
            };
            self.processes.insert(name, process);
        }
    }
}
