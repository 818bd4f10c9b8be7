//! Reads the `Procfile`: one `NAME: COMMAND` on each line.

use crate::runtime::Runtime;
use crate::{Converter, Place, Problem, RELEASE, WEB, read, safe_name};

const FILE: &str = "Procfile";

/// By convention, these are for `heroku run`. They end at once without a terminal.
const INTERACTIVE: [&str; 3] = ["console", "rake", "shell"];

/// One kind of process of the application.
#[derive(Debug, Default)]
pub(crate) struct Process {
    /// A command of the shell; none for that of the image.
    pub(crate) command: Option<String>,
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
        let wants_web = !self.options.domains.is_empty();
        // if `web` is missing, an image runs its own command under that name
        if matches!(self.runtime, Runtime::Image(_))
            && (wants_web || self.processes.keys().all(|name| name == RELEASE))
        {
            self.processes.entry(WEB.to_owned()).or_default();
        }
        if self.processes.is_empty() || (wants_web && !self.processes.contains_key(WEB)) {
            let missing = Place::of_file(FILE).says(
                "the project has no process web; add a line such as \"web: gunicorn app:app\", or a Dockerfile",
            );
            return Err(self.result.problems.pop_first().unwrap_or(missing));
        }
        Ok(())
    }

    fn read_process(&mut self, place: Place, line: &str) {
        let (name, command) = line.split_once(':').unwrap_or_default();
        let is_name = name
            .trim_end()
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
        let (name, command) = (safe_name(name), command.trim());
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
        } else {
            self.processes.insert(name, Process::running(command));
        }
    }
}
