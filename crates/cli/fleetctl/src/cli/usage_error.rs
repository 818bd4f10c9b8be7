//! Formats usage errors in one line, as far as possible in the words of fleet 1.0.

use std::ffi::OsString;
use std::num::{IntErrorKind, ParseIntError};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

use super::legacy_syntax::command_path;

/// Commands of Docker, Nomad, Kubernetes and systemd, with those that do the same here.
const FOREIGN_COMMANDS: [(&str, &str); 15] = [
    ("delete", "destroy"),
    ("deploy", "apply"),
    ("describe", "why"),
    ("exec", "ssh"),
    ("inspect", "status"),
    ("logs", "journal"),
    ("node", "list-machines"),
    ("nodes", "list-machines"),
    ("ps", "list-units"),
    ("revert", "undo"),
    ("rm", "destroy"),
    ("rollback", "undo"),
    ("run", "start"),
    ("secret", "credential"),
    ("service", "list-units"),
];

/// Formats the usage error of the command line `args`.
pub(crate) fn explain(error: &Error, args: &[OsString], definition: &Command) -> String {
    let path = command_path(args, definition);
    format!(
        "Error: {}{} Run '{}' for usage.",
        describe(error, &path),
        suggestion(error, find(definition, &path)),
        help_command(error, &path, definition)
    )
}

/// Describes the error. `path` is the command, with the names of its parents.
fn describe(error: &Error, path: &str) -> String {
    let option = invalid_option(error);
    let value = context(error, ContextKind::InvalidValue);
    match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let name = context(error, ContextKind::InvalidSubcommand);
            let parent = format!("fleetctl {path}");
            format!("unknown command {name:?} for {:?}", parent.trim_end())
        }
        ErrorKind::UnknownArgument if option.starts_with('-') => format!("unknown flag: {option}"),
        ErrorKind::UnknownArgument => format!("unexpected argument {option:?}"),
        ErrorKind::InvalidValue if value.is_empty() => format!("flag needs an argument: {option}"),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            format!("invalid argument {value:?} for {option}{}", cause(error))
        }
        ErrorKind::MissingRequiredArgument => {
            let missing = context(error, ContextKind::InvalidArg);
            format!("missing {}", missing.trim_end_matches('.'))
        }
        _ => {
            let message = error.to_string();
            let first_line = message.lines().next().unwrap_or_default();
            first_line
                .strip_prefix("error: ")
                .unwrap_or(first_line)
                .to_owned()
        }
    }
}

/// The command that prints the relevant help: that of the command, or that of fleetctl for an
/// unknown command and for global options.
fn help_command(error: &Error, path: &str, definition: &Command) -> String {
    let option = invalid_option(error);
    let is_global = definition.get_arguments().any(|arg| {
        let long = arg.get_long().unwrap_or_default();
        arg.is_global_set() && option == format!("--{long}")
    });
    if path.is_empty() || is_global {
        "fleetctl --help".to_owned()
    } else {
        format!("fleetctl help {path}")
    }
}

/// The command with these full names, or `definition` if there is none.
fn find<'a>(definition: &'a Command, path: &str) -> &'a Command {
    let mut names = path.split_whitespace();
    let found = names.try_fold(definition, |parent, name| parent.find_subcommand(name));
    found.unwrap_or(definition)
}

/// The end of the sentence, with similar options, values or commands below `command`.
fn suggestion(error: &Error, command: &Command) -> String {
    let similar = similar_commands(error, command).or_else(|| {
        [ContextKind::SuggestedArg, ContextKind::SuggestedValue]
            .into_iter()
            .map(|kind| context(error, kind))
            // the hidden option `--l` is similar to every short option
            .find(|suggested| suggested.len() > "--l".len())
    });
    match similar {
        Some(similar) => format!("; did you mean {similar}?"),
        None => ".".to_owned(),
    }
}

/// Commands with a similar name. Leaves out one-letter aliases, which are similar to every name.
fn similar_commands(error: &Error, parent: &Command) -> Option<String> {
    let unknown = context(error, ContextKind::InvalidSubcommand);
    let mut foreign = FOREIGN_COMMANDS.iter();
    if let Some((_, same)) = foreign.find(|(name, _)| *name == unknown)
        && parent.find_subcommand(same).is_some()
    {
        return Some((*same).to_owned());
    }
    let suggested = match error.get(ContextKind::SuggestedSubcommand)? {
        ContextValue::String(name) => std::slice::from_ref(name),
        ContextValue::Strings(names) => names.as_slice(),
        _ => return None,
    };
    let is_visible = |name: &str| {
        let mut commands = parent.get_subcommands();
        commands.any(|command| !command.is_hide_set() && command.get_name() == name)
    };
    let mut names: Vec<&str> = suggested
        .iter()
        .map(String::as_str)
        .filter(|name| is_visible(name))
        .collect();
    let is_one_typo_away = |name: &&str| strsim::osa_distance(name, &unknown) == 1;
    if names.iter().any(is_one_typo_away) {
        names.retain(is_one_typo_away);
    }
    (!names.is_empty()).then(|| names.join(" or "))
}

/// Why a value is invalid, or which values are valid.
fn cause(error: &Error) -> String {
    use std::error::Error as _;
    if let Some(cause) = error.source() {
        let number_error = cause.downcast_ref::<ParseIntError>();
        let is_no_number = |error: &ParseIntError| *error.kind() == IntErrorKind::InvalidDigit;
        if number_error.is_some_and(is_no_number) {
            return ": expected a whole number".to_owned();
        }
        return format!(": {cause}");
    }
    match error.get(ContextKind::ValidValue) {
        Some(ContextValue::Strings(values)) if !values.is_empty() => {
            format!(": expected one of {}", values.join(", "))
        }
        _ => String::new(),
    }
}

/// The invalid option without its value: `--fields` for `--fields <FIELDS>`.
fn invalid_option(error: &Error) -> String {
    let option_and_value = context(error, ContextKind::InvalidArg);
    let option = option_and_value.split([' ', '[', '=']).next();
    option
        .filter(|option| !option.is_empty())
        .unwrap_or(&option_and_value)
        .to_owned()
}

fn context(error: &Error, kind: ContextKind) -> String {
    match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(" or "),
        _ => String::new(),
    }
}
