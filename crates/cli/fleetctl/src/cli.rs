//! The syntax of the whole command line: the global options, and one of the [commands](crate::commands).

mod environment;
mod groups;
mod legacy_syntax;
mod overview;
#[cfg(test)]
mod previous_release;
pub(crate) mod usage_error;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::builder::BoolishValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser};
use terminal::output;

use crate::args::{GlobalOptions, SshOptions, help};
use crate::commands::{self, Command};
use environment::with_environment;
pub(crate) use overview::fit_help;

/// The most columns that help takes.
const HELP_WIDTH: usize = 100;

/// The first line of the help.
const ABOUT: &str = concat!(
    "Runs systemd units on a cluster of machines (version ",
    env!("CARGO_PKG_VERSION"),
    ")"
);

const EXAMPLES: &str = "\
Examples:
  fleetctl apply site                          deploy the unit files in the directory ./site
  fleetctl start hello.service                 submit ./hello.service and start it
  fleetctl start web@{1..5}                    start five instances of ./web@.service
  fleetctl list-units --fields=unit,machine    show where the units run
  fleetctl destroy hello.service               stop and delete a unit
  fleetctl --endpoint http://10.0.0.1:49153 list-machines

Every global option has an environment variable, such as FLEETCTL_ENDPOINT for --endpoint.
Commands can be abbreviated if they remain unique: `fleetctl list-m`.";

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "fleetctl",
    about = ABOUT,
    after_help = EXAMPLES,
    infer_subcommands = true,
    args_override_self = true,
    max_term_width = HELP_WIDTH
)]
pub(crate) struct Cli {
    /// Global options.
    #[command(flatten)]
    pub(crate) global: GlobalOptions,
    /// The command. Without one, fleetctl prints its help.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

impl Cli {
    /// Parses the command line and the environment.
    ///
    /// # Errors
    /// A usage error, or the help that was asked for.
    pub(crate) fn parse_args(args: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut definition = Self::definition();
        let normalized = legacy_syntax::normalize(args, &definition);
        let matches = definition.try_get_matches_from_mut(&normalized)?;
        let mut cli = Cli::from_arg_matches(&matches)?;
        let is_on_command_line =
            |option| matches.value_source(option) == Some(ValueSource::CommandLine);
        if is_on_command_line("cluster") && !is_on_command_line("endpoint") {
            // --cluster overrides FLEETCTL_ENDPOINT
            cli.global.endpoint = None;
        }
        if let Some(variable) =
            environment::namespace_variable().filter(|_| !is_on_command_line("namespace"))
        {
            // clap is not told of empty variables, so a missing value means that this one is empty
            let is_empty = cli.global.namespace.is_none();
            let choice = cli.global.namespace.get_or_insert_default();
            (choice.variable, choice.is_empty) = (Some(variable), is_empty);
        }
        let is_given = |option| matches.value_source(option) > Some(ValueSource::DefaultValue);
        cli.global.ssh.is_given = SshOptions::IDS.into_iter().any(is_given);
        Ok(cli)
    }

    /// The definition of the command line. The help of a command leaves out the global options.
    pub(crate) fn definition() -> clap::Command {
        groups::with_grouped_help(help::shortened(Cli::plain_definition()))
    }

    /// Does what the command line says.
    ///
    /// # Errors
    /// If the command fails. The error has not been printed.
    pub(crate) async fn run(&self) -> anyhow::Result<ExitCode> {
        if self.global.debug {
            tracing_subscriber::fmt()
                .with_writer(std::io::stderr)
                .with_max_level(tracing::Level::DEBUG)
                .init();
        }
        match &self.command {
            _ if self.global.version => Ok(commands::version::run()),
            Some(command) => commands::run(command, &self.global, Cli::plain_definition).await,
            None => {
                output::print(&fit_help(Cli::definition().render_long_help().to_string()));
                Ok(ExitCode::SUCCESS)
            }
        }
    }

    /// The definition for manual pages and completions.
    pub(crate) fn plain_definition() -> clap::Command {
        Cli::command()
            .mut_args(|arg| with_environment(with_bool_value(arg)))
            .mut_subcommands(with_bool_values)
    }
}

/// Applies [`with_bool_value`] to the options of a command.
fn with_bool_values(command: clap::Command) -> clap::Command {
    command
        .mut_args(with_bool_value)
        .mut_subcommands(with_bool_values)
}

/// Lets a boolean option take a value, as in fleet 1.0: `--full`, `--full=true`, `--full=false`.
fn with_bool_value(arg: Arg) -> Arg {
    if !matches!(arg.get_action(), ArgAction::SetTrue) || arg.get_id() == "version" {
        return arg;
    }
    arg.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .default_value("false")
        .hide_default_value(true)
        .hide_possible_values(true)
        .value_name("BOOL")
        .value_parser(BoolishValueParser::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// clap would put the rest of a longer line on a line of its own.
    #[test]
    fn the_lines_of_help_fit_the_page() {
        let mut commands = vec![Cli::definition()];
        while let Some(command) = commands.pop() {
            let help = command.get_after_help().map(ToString::to_string);
            for line in help.unwrap_or_default().lines() {
                assert!(line.chars().count() <= HELP_WIDTH, "{line}");
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
