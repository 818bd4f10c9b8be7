//! The help of a command.

/// The layout of the help of a command.
const COMMAND_HELP: &str = "\
{about-with-newline}
{usage-heading} {usage}

{all-args}

Every command also accepts the global options; see fleetctl --help.{after-help}";

/// Returns the definition of the command line with the short help of each command.
pub(crate) fn shortened(mut definition: clap::Command) -> clap::Command {
    // adds the global options to the commands, where they can then be hidden
    definition.build();
    definition.mut_subcommands(with_short_help)
}

/// Leaves the global options out of the help of a command.
fn with_short_help(command: clap::Command) -> clap::Command {
    command
        .help_template(COMMAND_HELP)
        .mut_args(|arg| {
            let is_hidden = arg.is_hide_set() || arg.is_global_set();
            arg.hide(is_hidden)
        })
        .mut_subcommands(with_short_help)
}
