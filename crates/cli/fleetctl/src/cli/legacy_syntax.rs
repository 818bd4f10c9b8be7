//! Spellings that scripts for older versions use, rewritten for clap.

use std::ffi::{OsStr, OsString};

use clap::{Arg, ArgAction, Command};

/// Rewrites `-fields=x` to `--fields=x`, drops a lone `-` before the command, and separates the
/// command of `fleetctl ssh` and `exec` from the options. Everything after `--` is unchanged.
pub(crate) fn normalize(
    args: impl Iterator<Item = OsString>,
    definition: &Command,
) -> Vec<OsString> {
    let mut original: Vec<OsString> = args.collect();
    if original.get(1).is_some_and(|arg| arg == "-") {
        original.remove(1);
    }
    let options = Options::of(std::iter::once(definition).chain(definition.get_subcommands()));
    let mut is_after_dashes = false;
    let rewrite = |arg: OsString| {
        is_after_dashes |= arg == "--";
        match arg.to_str() {
            Some(text) if !is_after_dashes && options.is_long_with_one_dash(text) => {
                format!("-{text}").into()
            }
            _ => arg,
        }
    };
    separate_exec_command(separate_ssh_command(original, definition), definition)
        .into_iter()
        .map(rewrite)
        .collect()
}

/// The full names of the command in `args` and its subcommands, such as `cluster token`. They may
/// be abbreviated in `args`. Empty if there is no command.
pub(crate) fn command_path(args: &[OsString], definition: &Command) -> String {
    let global_options = Options::of(std::iter::once(definition));
    let position = command_position(args, &global_options).unwrap_or(args.len());
    let mut names = Vec::new();
    let mut parent = definition;
    for word in &args[position..] {
        let found = find_command(word, parent).and_then(|name| parent.find_subcommand(name));
        let Some(command) = found else { break };
        names.push(command.get_name());
        parent = command;
    }
    names.join(" ")
}

/// Inserts `--` between the options of `fleetctl ssh` and the rest, which may look like options:
/// `fleetctl ssh MACHINE ls -l`.
///
/// Scripts also put options of fleetctl after the machine. There they need two dashes:
/// `ssh m1 --ssh-port=2222 ls -l` becomes `ssh --ssh-port=2222 -- m1 ls -l`.
fn separate_ssh_command(mut args: Vec<OsString>, definition: &Command) -> Vec<OsString> {
    let Some(ssh) = definition.find_subcommand("ssh") else {
        return args;
    };
    let options = Options::of([definition, ssh].into_iter());
    let position = match command_position(&args, &options) {
        Some(position) if find_command(&args[position], definition) == Some("ssh") => position,
        _ => return args,
    };
    let mut remaining = args.split_off(position + 1).into_iter();
    let mut words: Vec<OsString> = Vec::new();
    while let Some(arg) = remaining.next() {
        if arg == "--" {
            words.extend(remaining.by_ref());
        } else if options.is_ssh_option(&arg, words.is_empty()) {
            let value = if options.needs_value(&arg) {
                remaining.next()
            } else {
                None
            };
            args.push(arg);
            args.extend(value);
        } else {
            words.push(arg);
        }
    }
    args.push("--".into());
    args.extend(words);
    args
}

/// Inserts `--` after the unit of `fleetctl exec`: `exec web ls -l` becomes `exec web -- ls -l`.
/// Changes nothing if the `--` is there already, or if an option directly follows the unit.
fn separate_exec_command(mut args: Vec<OsString>, definition: &Command) -> Vec<OsString> {
    let exec = definition.find_subcommand("exec");
    let options = Options::of([definition].into_iter().chain(exec));
    if let Some(command) = command_position(&args, &options)
        && find_command(&args[command], definition) == Some("exec")
        && let Some(unit_offset) = command_position(&args[command..], &options)
        && let after_unit = command + unit_offset + 1
        && !args.iter().take(after_unit + 1).any(|arg| arg == "--")
        && args
            .get(after_unit)
            .is_some_and(|arg| !arg.as_encoded_bytes().starts_with(b"-"))
    {
        args.insert(after_unit, "--".into());
    }
    args
}

/// The position of the first argument after `args[0]` that is neither an option nor its value. In a
/// whole command line, that is the command.
fn command_position(args: &[OsString], options: &Options) -> Option<usize> {
    let mut position = 1;
    while args.get(position)?.to_str()?.starts_with('-') {
        position += 1 + usize::from(options.needs_value(&args[position]));
    }
    Some(position)
}

/// The command with this name, or the only one that starts with it.
fn find_command<'a>(word: &OsStr, definition: &'a Command) -> Option<&'a str> {
    let name = word.to_str().filter(|name| !name.is_empty())?;
    if let Some(command) = definition.find_subcommand(name) {
        return Some(command.get_name());
    }
    let mut matching = definition
        .get_subcommands()
        .map(Command::get_name)
        .filter(|other| other.starts_with(name));
    let first = matching.next()?;
    matching.next().is_none().then_some(first)
}

/// The options of some commands. Of several with one name, the last counts.
struct Options<'a>(Vec<&'a Arg>);

impl<'a> Options<'a> {
    fn of(commands: impl Iterator<Item = &'a Command>) -> Self {
        Options(commands.flat_map(Command::get_arguments).collect())
    }

    /// The option in `--name[=value]` or `-name[=value]`, if there is such an option.
    fn long(&self, text: &str) -> Option<&'a Arg> {
        let name = match text.split('=').next()?.strip_prefix('-')? {
            letter if letter.len() == 1 => return None,
            name => name.strip_prefix('-').unwrap_or(name),
        };
        let has_alias = |arg: &Arg| {
            arg.get_all_aliases()
                .is_some_and(|aliases| aliases.contains(&name))
        };
        let mut all = self.0.iter().copied();
        all.rfind(|arg| arg.get_long() == Some(name) || has_alias(arg))
    }

    fn is_long_with_one_dash(&self, text: &str) -> bool {
        !text.starts_with("--") && self.long(text).is_some()
    }

    /// Whether an argument of `fleetctl ssh` is an option of fleetctl, not part of the command.
    fn is_ssh_option(&self, arg: &OsStr, is_before_machine: bool) -> bool {
        let Some(text) = arg.to_str() else {
            return false;
        };
        if is_before_machine {
            return text.starts_with('-') && text != "-";
        }
        // most programs have these options, too
        let ambiguous = ["help", "version", "debug"];
        let name = self.long(text).and_then(Arg::get_long);
        text.starts_with("--") && name.is_some_and(|name| !ambiguous.contains(&name))
    }

    /// Whether the next argument is the value of this one.
    fn needs_value(&self, arg: &OsStr) -> bool {
        let Some(text) = arg.to_str().filter(|text| !text.contains('=')) else {
            return false;
        };
        match self.long(text) {
            Some(option) => has_required_value(option),
            None => self.short_needs_value(text.trim_start_matches('-')),
        }
    }

    /// True for `-m` and for `-Am`, which is `-A -m`; false for `-mx`, which is `-m x`.
    fn short_needs_value(&self, letters: &str) -> bool {
        let mut letters = letters.chars();
        let short = |letter| self.0.iter().rfind(|arg| arg.get_short() == Some(letter));
        let with_value =
            letters.find(|letter| short(*letter).is_some_and(|option| has_required_value(option)));
        with_value.is_some() && letters.next().is_none()
    }
}

fn has_required_value(arg: &Arg) -> bool {
    let is_optional = arg
        .get_num_args()
        .is_some_and(|count| count.min_values() == 0);
    matches!(arg.get_action(), ArgAction::Set | ArgAction::Append) && !is_optional
}

#[cfg(test)]
mod tests {
    use super::{command_path, normalize};
    use crate::cli::Cli;

    fn normalized(line: &str) -> String {
        let args = line.split(' ').map(Into::into);
        normalize(args, &Cli::definition())
            .iter()
            .map(|arg| arg.to_string_lossy())
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn long_options_with_one_dash() {
        assert_eq!(
            normalized("fleetctl list-units -no-legend -fields=unit"),
            "fleetctl list-units --no-legend --fields=unit"
        );
        assert_eq!(
            normalized("fleetctl -endpoint=x start a -block-attempts -1"),
            "fleetctl --endpoint=x start a --block-attempts -1"
        );
    }

    #[test]
    fn unchanged_arguments() {
        assert_eq!(
            normalized("fleetctl list-units -l"),
            "fleetctl list-units -l"
        );
        assert_eq!(normalized("fleetctl cat -- -full"), "fleetctl cat -- -full");
        assert_eq!(normalized("fleetctl -nonsense"), "fleetctl -nonsense");
        assert_eq!(
            normalized("fleetctl ssh -unit=a journalctl -full"),
            "fleetctl ssh --unit=a -- journalctl -full"
        );
    }

    #[test]
    fn abbreviated_commands_are_found() {
        let find = |line: &str| {
            let args: Vec<_> = line.split(' ').map(Into::into).collect();
            command_path(&args, &Cli::definition())
        };
        for (line, name) in [
            ("fleetctl list-m --colour", "list-machines"),
            ("fleetctl --endpoint drain d hello", "destroy"),
            ("fleetctl --colour start hello", "start"),
            ("fleetctl clu user a alice", "cluster user add"),
            ("fleetctl l", ""),
            ("fleetctl --debug", ""),
        ] {
            assert_eq!(find(line), name, "{line}");
        }
    }

    #[test]
    fn a_lone_dash_before_the_command_is_skipped() {
        assert_eq!(normalized("fleetctl - list-units"), "fleetctl list-units");
    }
}
