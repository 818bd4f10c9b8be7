//! Loads the configuration: first the file, then the environment, which overrides it.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use super::options::{
    Config, OPTIONS, RETIRED_OPTION_NAMES, STORE_LISTEN, STORE_LISTEN_REMEDY, is_local_url,
};
use super::{lint, syntax};

/// A valid configuration and its warnings.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LoadedConfig {
    /// The configuration.
    pub config: Config,
    /// Options that are ignored and values that are probably mistakes, one message each.
    pub warnings: Vec<String>,
}

impl LoadedConfig {
    /// Logs the warnings.
    pub fn log_warnings(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }
}

/// Why a configuration is refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("Unable to use config file {}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The path is a directory.
    #[error("Provided config {} is a directory, not a file", .0.display())]
    Directory(PathBuf),
    /// A line is not an option.
    #[error("{}:{line}: {problem}", .path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line number, from 1.
        line: usize,
        /// What is wrong in the line.
        problem: String,
    },
    /// Some values are invalid. Lists all of them.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    InvalidValues(Vec<InvalidValue>),
}

impl ConfigError {
    /// Says where the configuration is wrong. It quotes nothing, because a value may be a secret.
    pub(crate) fn place(&self) -> String {
        match self {
            ConfigError::Unreadable { path, .. } | ConfigError::Directory(path) => {
                format!("{} cannot be read", path.display())
            }
            ConfigError::Syntax { path, line, .. } => {
                format!("{}:{line} is not an option", path.display())
            }
            ConfigError::InvalidValues(values) => {
                let places = values
                    .iter()
                    .map(|value| format!("{} ({})", value.option, value.origin));
                format!(
                    "the value of {} is invalid",
                    Vec::from_iter(places).join(", ")
                )
            }
        }
    }
}

/// An option with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: option {option}: invalid value {value:?}: {problem}")]
pub struct InvalidValue {
    origin: Origin,
    option: String,
    value: String,
    problem: String,
}

/// Where an option was set.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Origin {
    File { path: PathBuf, line: usize },
    Environment { variable: String },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File { path, line } => write!(f, "{}:{line}", path.display()),
            Origin::Environment { variable } => write!(f, "environment variable {variable}"),
        }
    }
}

/// Loads the configuration from a file, if there is one, and the environment.
///
/// # Errors
/// The file cannot be read, or contains an invalid line or value.
pub fn load(
    path: Option<&Path>,
    environment: impl Iterator<Item = (String, String)>,
) -> Result<LoadedConfig, ConfigError> {
    let text = path.map(read_file).transpose()?;
    parse(path.zip(text.as_deref()), environment)
}

/// Parses the configuration. `file` has the path, for messages, and the text.
///
/// # Errors
/// The file or the environment contains an invalid line or value.
pub fn parse(
    file: Option<(&Path, &str)>,
    environment: impl Iterator<Item = (String, String)>,
) -> Result<LoadedConfig, ConfigError> {
    let mut loader = Loader::default();
    if let Some((path, text)) = file {
        loader.add_file(path, text)?;
    }
    loader.add_environment(environment);
    if loader.invalid_values.is_empty() {
        Ok(loader.loaded)
    } else {
        Err(ConfigError::InvalidValues(loader.invalid_values))
    }
}

pub(super) fn read_file(path: &Path) -> Result<String, ConfigError> {
    if path.is_dir() {
        return Err(ConfigError::Directory(path.into()));
    }
    let bytes = std::fs::read(path).map_err(|source| ConfigError::Unreadable {
        path: path.into(),
        source,
    })?;
    Ok(unitfile::decode_lossy(&bytes))
}

/// Collects the options and all problems with them.
#[derive(Default)]
struct Loader {
    loaded: LoadedConfig,
    invalid_values: Vec<InvalidValue>,
}

impl Loader {
    fn add_file(&mut self, path: &Path, text: &str) -> Result<(), ConfigError> {
        let file = syntax::parse(text).map_err(|error| ConfigError::Syntax {
            path: path.into(),
            line: error.line,
            problem: error.problem,
        })?;
        let origin = |line| Origin::File {
            path: path.into(),
            line,
        };
        for setting in file.settings {
            if let Some(problem) = lint::setting(&setting) {
                let (origin, option) = (origin(setting.line), &setting.option);
                self.warn(format!("{origin}: option {option}: {problem}"));
            }
            self.set(origin(setting.line), &setting.option, &setting.value);
        }
        for (line, option, value) in file.options_in_sections {
            self.refuse_ignored_key(&origin(line), &option, &value);
            self.warn(format!(
                "{}: ignoring option {option} below a [section]: move it above the first section",
                origin(line)
            ));
        }
        Ok(())
    }

    fn add_environment(&mut self, environment: impl Iterator<Item = (String, String)>) {
        let mut variables: Vec<(String, String)> = environment
            .filter(|(variable, _)| variable.starts_with("FLEET_"))
            .collect();
        variables.sort();
        for (variable, value) in variables {
            let option = variable["FLEET_".len()..].to_ascii_lowercase();
            self.set(Origin::Environment { variable }, &option, &value);
        }
    }

    fn set(&mut self, origin: Origin, option: &str, value: &str) {
        if let Some(known) = OPTIONS.iter().find(|known| known.name == option) {
            let config = &mut self.loaded.config;
            config.etcd_servers_set |= option == "etcd_servers";
            if let Err(problem) = (known.set)(config, value) {
                return self.refuse(origin, option, value, problem);
            }
            for problem in known.lints.iter().flat_map(|lint| lint(value)) {
                self.warn(format!("{origin}: option {option}: {problem}"));
            }
        } else if option == STORE_LISTEN {
            if is_local_url(value) {
                self.warn(format!(
                    "{origin}: ignoring option {option}, which was removed: etcdctl reaches the embedded store at \
                     /run/fleet/store.sock"
                ));
            } else if !value.is_empty() {
                self.refuse(origin, option, value, STORE_LISTEN_REMEDY.into());
            }
        } else if RETIRED_OPTION_NAMES.contains(&option) {
            // the text of fleet 1.0
            self.warn(format!(
                "Config option {option} is no longer supported - ignoring"
            ));
        } else {
            self.refuse_ignored_key(&origin, option, value);
            let suggestion = match similar_option(option) {
                Some(name) => format!(": did you mean {name}?"),
                None => String::new(),
            };
            self.warn(format!(
                "{origin}: ignoring unknown option {option}{suggestion}"
            ));
        }
    }

    /// Refuses a public key in an option that has no effect: the backups would stay unencrypted.
    fn refuse_ignored_key(&mut self, origin: &Origin, option: &str, value: &str) {
        if backup::contains_public_key(value) {
            let problem = "backups would not be encrypted: a public key belongs in \
                 backup_recipients, above any [section]";
            self.refuse(origin.clone(), option, value, problem.into());
        }
    }

    fn refuse(&mut self, origin: Origin, option: &str, value: &str, problem: String) {
        let value = match value.split_once(char::is_whitespace) {
            // the arguments may contain a password
            Some((program, _)) if option == "fence_command" => format!("{program} ..."),
            _ => backup::printable(value),
        };
        self.invalid_values.push(InvalidValue {
            origin,
            option: option.into(),
            value,
            problem,
        });
    }

    fn warn(&mut self, warning: String) {
        self.loaded.warnings.push(warning);
    }
}

/// Returns the option with the most similar name, if that is at most three edits away.
fn similar_option(name: &str) -> Option<&'static str> {
    let edits = |option| strsim::levenshtein(name, option);
    let (distance, option) = OPTIONS.iter().map(|it| (edits(it.name), it.name)).min()?;
    (distance <= 3).then_some(option)
}
