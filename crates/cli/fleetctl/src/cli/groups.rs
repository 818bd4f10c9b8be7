//! Groups the commands by task in `fleetctl --help`. clap itself can only print one list.

use std::fmt::Write as _;

/// The headings, each with its commands.
const GROUPS: [(&str, &str); 8] = [
    (
        "Everyday commands",
        "apply list-units list-machines status journal why undo ui",
    ),
    (
        "Run single units",
        "submit load start stop unload destroy restart reload scale cat list-unit-files",
    ),
    (
        "Deploy applications",
        "check promote history diff list-sets credential convert options",
    ),
    (
        "Look into units and the cluster",
        "events operations runs top exec list-domains list-endpoints resolve",
    ),
    ("Keep data", "volume export import"),
    (
        "Maintain machines",
        "ssh reboot drain cordon uncordon move rebalance what-if forget fence",
    ),
    ("Set up the cluster", "cluster"),
    ("About fleetctl", "version completion help"),
];

/// Returns the built definition with a help page that lists the commands in their groups.
pub(super) fn with_grouped_help(definition: clap::Command) -> clap::Command {
    let mut list = String::new();
    for (heading, names) in GROUPS {
        // writing to a string cannot fail
        _ = writeln!(list, "{heading}:");
        for command in names
            .split(' ')
            .filter_map(|name| definition.find_subcommand(name))
        {
            let about = command.get_about().unwrap_or_default();
            _ = writeln!(list, "  {:<17}{about}", command.get_name());
        }
        list.push('\n');
    }
    definition.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}Global options:\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::GROUPS;
    use crate::cli::Cli;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        let definition = Cli::definition();
        let visible = definition
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let mut commands = Vec::from_iter(visible.map(clap::Command::get_name));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }
}
