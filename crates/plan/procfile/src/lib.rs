//! Converts a project with a `Procfile` or a `Dockerfile` to a directory of units. It follows the
//! conventions of Heroku and Dokku.
//!
//! | file | content |
//! |---|---|
//! | `processes` | the `Procfile` |
//! | `app_json` | formation, health checks, cron, variables and add-ons |
//! | `cron` | the schedules of cron, as calendar times of systemd |
//! | `environment` | `.env`, and the credential that it becomes |
//! | `migrations` | `migrate && serve`, which must not run twice at once |
//! | `image`, `recipe`, `build` | reads a Dockerfile; writes one; the section `[X-Build]` |
//! | `uploads` | the directories that become volumes |
//! | `needs`, `advice` | what the image or the servers must have; what is not converted |
//! | `merge` | keeps the user's edits in a file that is generated again |
//! | `runtime` | how a command runs: in the image, or among the shipped files |
//! | `units` | the units of the processes |
//! | `addons`, `patroni` | PostgreSQL and Redis |
//! | `ignore` | what must stay out of the image and the shipped files |
//!
//! The crate has no clock, no randomness and no I/O: a [`Project`] reads the files.

mod addons;
mod advice;
mod app_json;
mod build;
mod command;
mod cron;
mod environment;
mod ignore;
mod image;
mod merge;
mod migrations;
mod needs;
mod patroni;
mod processes;
mod recipe;
mod runtime;
#[cfg(test)]
mod tests;
mod units;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use model::domain::Domain;

pub use build::secret_id;
use environment::Variables;
pub use environment::{Dotenv, for_podman, is_name};
pub use image::base_images;
pub use merge::merge;
use processes::Process;
use runtime::Runtime;

/// The process that gets `$PORT` and the visitors.
const WEB: &str = "web";

/// The process that runs once before each new version.
const RELEASE: &str = "release";

/// The directory of an application. Paths are relative to it.
pub trait Project {
    /// Reads a text file; none if it does not exist.
    ///
    /// # Errors
    /// The reason why it cannot be read.
    fn read(&self, path: &str) -> Result<Option<String>, String>;
    /// Whether a file or a directory exists.
    fn has(&self, path: &str) -> bool;
    /// The sorted names in a directory; none if it does not exist.
    fn list(&self, path: &str) -> Vec<String>;
    /// The files that git tracks, although its rules ignore them.
    fn tracked_despite_rules(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns a new password, which has only letters and digits.
    fn new_secret(&self) -> String;
}

/// What the user has asked for.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The names of all units begin with it.
    pub name: String,
    /// The project, relative to the directory of the units.
    pub project_path: String,
    /// The directory of the units, if it is within the project.
    pub units_path: Option<String>,
    /// The program that builds an image: `podman` or `docker`.
    pub engine: String,
    /// The domains of the process `web`.
    pub domains: Vec<Domain>,
    /// The directories in which the application keeps files.
    pub uploads: Vec<String>,
    /// The directories whose files of the previous release stay available.
    pub assets: Vec<String>,
    /// Whether the application runs in an image.
    pub dockerfile: Dockerfile,
    /// The arguments of the build: `NAME=VALUE`, or `NAME` for a variable of the environment.
    pub build_arguments: Vec<String>,
    /// The secrets of the build, as for `podman build --secret`.
    pub build_secrets: Vec<String>,
    /// What earlier conversions have left.
    pub earlier: Earlier,
    /// The application's PostgreSQL.
    pub postgres: Option<Postgres>,
    /// Whether the application gets a Redis.
    pub has_redis: bool,
}

/// Which Dockerfile builds the application.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dockerfile {
    /// The project's own. Without one, the files are shipped.
    #[default]
    IfPresent,
    /// One that the conversion writes, unless it has done so before.
    Write,
    /// None: the files are shipped.
    Ignore,
}

/// The result of earlier conversions into the same directory.
#[derive(Debug, Clone, Default)]
pub struct Earlier {
    /// The present texts of the units, by the names of their files.
    pub units: BTreeMap<String, String>,
    /// Whether one has written the project's Dockerfile.
    pub has_written_dockerfile: bool,
}

impl Earlier {
    /// The rest of each line that begins with `prefix`.
    fn values<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let lines = self.units.values().flat_map(|text| text.lines());
        lines.filter_map(move |line| line.strip_prefix(prefix))
    }
}

/// How PostgreSQL survives its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Postgres {
    /// One server on a replicated volume.
    Volume,
    /// Synchronous standbys under Patroni, with an archive of the log.
    Patroni,
}

/// Something in the project that needs a person.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{place}: {message}")]
pub struct Problem {
    /// Where it is.
    pub place: Place,
    /// What is wrong, and the remedy.
    pub message: String,
}

/// A line of a file of the project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    file: &'static str,
    /// Counts from 1; none for the whole file.
    line: Option<usize>,
}

impl Place {
    fn of_file(file: &'static str) -> Place {
        Place { file, line: None }
    }

    fn new(file: &'static str, line: usize) -> Place {
        Place {
            file,
            line: Some(line),
        }
    }

    fn says(self, message: impl Into<String>) -> Problem {
        Problem {
            place: self,
            message: message.into(),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.file)?;
        self.line.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

/// The result of [`convert`].
#[derive(Debug, Default)]
pub struct Conversion {
    /// The new files by their paths. Those in `credentials/` are secret, and those in `bin/` are programs.
    pub files: BTreeMap<String, String>,
    /// Text to append to files of the project, which need not exist.
    pub additions: BTreeMap<String, String>,
    /// The Debian packages that the servers need.
    pub packages: BTreeSet<String>,
    /// Whether the Dockerfile is from this or an earlier conversion.
    pub has_written_dockerfile: bool,
    /// What the files lack.
    pub problems: BTreeSet<Problem>,
    /// What works in another way than on Heroku.
    pub notes: BTreeSet<Problem>,
}

/// The application as far as it was read, and the result so far.
struct Converter<'a> {
    project: &'a dyn Project,
    options: Options,
    runtime: Runtime,
    processes: BTreeMap<String, Process>,
    variables: Variables,
    uploads: uploads::Uploads,
    result: Conversion,
}

/// Converts a project.
///
/// # Errors
/// The project has no process, a file cannot be read, or an option does not suit it.
pub fn convert(project: &dyn Project, options: Options) -> Result<Conversion, Problem> {
    let mut converter = Converter {
        project,
        options,
        runtime: Runtime::Files,
        uploads: uploads::Uploads::new(),
        processes: BTreeMap::new(),
        variables: Variables::new(),
        result: Conversion::default(),
    };
    converter.read_procfile()?;
    converter.read_dotenv()?;
    converter.choose_runtime()?;
    converter.add_web()?;
    converter.drop_development_values();
    converter.read_app_json()?;
    converter.read_uploads()?;
    converter.write_addons();
    converter.fit_to_image();
    converter.separate_migrations();
    converter.advise();
    converter.name_needs();
    converter.write_environment();
    converter.write_processes();
    converter.name_dropped_options();
    converter.keep_secrets_out()?;
    Ok(converter.result)
}

/// Reduces a text to what the name of a unit, a user, an image and a host can have.
pub fn safe_name(text: &str) -> String {
    let words = text.split(|char: char| !char.is_ascii_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty()))
        .join("-")
        .to_lowercase()
}

fn read(project: &dyn Project, file: &'static str) -> Result<Option<String>, Problem> {
    let text = project
        .read(file)
        .map_err(|error| Place::of_file(file).says(error))?;
    Ok(text.map(|text| text.replace("\r\n", "\n").replace('\r', "\n")))
}

impl Converter<'_> {
    /// The text of a file that only gives hints; empty if it cannot be read.
    fn text(&self, path: &str) -> String {
        let text = self.project.read(path).ok().flatten();
        text.unwrap_or_default().replace("\r\n", "\n")
    }

    fn write(&mut self, path: String, text: String) {
        self.result.files.insert(path, text);
    }

    fn report(&mut self, place: Place, message: impl Into<String>) {
        self.result.problems.insert(place.says(message));
    }

    fn note(&mut self, place: Place, message: impl Into<String>) {
        self.result.notes.insert(place.says(message));
    }
}
