//! The help of fleetctl on one screen.

use std::io::IsTerminal;

use super::ABOUT;

const OVERVIEW: &str = "\
Usage: fleetctl [OPTIONS] COMMAND

Deploy:
  convert DIR      Write unit files for a Procfile, Dockerfile or Compose file
  apply DIR        Deploy a directory of unit files
  undo             Return to the previous deployment
  credential       Set and list secrets
Look:
  status NAME      Show whether something works
  list-units       List the units and their machines
  journal NAME     Show the logs
  ui               Open the web UI
Operate:
  restart UNIT     Restart units, one after the other
  exec UNIT CMD    Run a command in the environment of a unit
  volume           List, back up and restore data
  cluster          Create a cluster; manage its machines and users

\"fleetctl help\" lists all commands and the global options.
\"fleetctl help COMMAND\" explains one command.";

/// Returns the overview in place of fleetctl's complete `help`, if a person reads it and has not
/// asked with the command `help`. Returns the help of a command unchanged.
pub(crate) fn fit_help(help: String) -> String {
    let wants_all = std::env::args_os().any(|word| word == "help");
    if help.starts_with(ABOUT) && std::io::stdout().is_terminal() && !wants_all {
        format!("{ABOUT}\n\n{OVERVIEW}")
    } else {
        help
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_overview_fits_one_screen_and_names_real_commands() {
        let (text, definition) = (format!("{ABOUT}\n\n{OVERVIEW}"), Cli::definition());
        // the command line and the next prompt take two of the 24 lines
        assert!(text.lines().count() <= 22);
        assert!(text.lines().all(|line| line.len() < 80));
        for line in text.lines().filter(|line| line.starts_with(' ')) {
            let name = line.split_whitespace().next().unwrap_or_default();
            assert!(definition.find_subcommand(name).is_some(), "{name}");
        }
    }
}
