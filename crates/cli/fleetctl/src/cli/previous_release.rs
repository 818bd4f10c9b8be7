//! Compares the command line with that of the previous release.
//!
//! The file of that release in `tests/command-lines` has a line for each command, option and argument
//! (`#1`). The file of the present version has the lines that are new or changed. A line has the form
//! `SUBJECT: WORD...`, such as
//! `fleetctl events --lines: -n default=50 value`. Its words say what a script may rely on:
//!
//! | word | meaning |
//! |---|---|
//! | `-n`, `--name`, `alias=name` | another spelling |
//! | `flag`, `value`, `values` | none, one or several of the next arguments are its values |
//! | `bare` | the value may be left out |
//! | `=json` | one of the permitted values; without such words, any value is permitted |
//! | `alone` | the command needs no subcommand |
//!
//! `UPDATE=1 cargo test -p fleetctl --bins previous_release` writes only the present file.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};

use clap::{Arg, ArgAction, Command};
use testkit::scenario;

use super::Cli;

const DIRECTORY: &str = "tests/command-lines";

/// The word for a required argument. A later release may drop it, unlike all other words, but must
/// not add it.
const REQUIRED: &str = "required";

type Words = BTreeSet<String>;

/// Returns a command and all below it, by their full names.
fn commands<'a>(path: &str, command: &'a Command) -> Vec<(String, &'a Command)> {
    let below = command
        .get_subcommands()
        .filter(|subcommand| subcommand.get_name() != "help");
    let below = below
        .flat_map(|subcommand| commands(&format!("{path} {}", subcommand.get_name()), subcommand));
    below.chain([(path.to_owned(), command)]).collect()
}

/// The spellings of an option, the main one first.
fn names(arg: &Arg) -> Vec<String> {
    let long = arg
        .get_long()
        .into_iter()
        .chain(arg.get_all_aliases().unwrap_or_default());
    let short = arg
        .get_short()
        .into_iter()
        .chain(arg.get_all_short_aliases().unwrap_or_default());
    let names = long
        .map(|name| format!("--{name}"))
        .chain(short.map(|letter| format!("-{letter}")));
    names
        .chain(arg.get_index().map(|index| format!("#{index}")))
        .collect()
}

fn words(arg: &Arg) -> Words {
    let count = arg.get_num_args().unwrap();
    let is_flag = !count.takes_values() || arg.is_require_equals_set();
    let takes_several = count.max_values() > 1 && !arg.is_positional();
    let properties = [
        ("flag", is_flag),
        ("value", !is_flag && !takes_several),
        ("values", takes_several),
        ("bare", !is_flag && count.min_values() == 0),
        ("repeated", matches!(arg.get_action(), ArgAction::Append)),
        ("delimited", arg.get_value_delimiter().is_some()),
        ("global", arg.is_global_set()),
        (REQUIRED, arg.is_required_set()),
    ];
    let mut words = Words::from_iter(names(arg).into_iter().skip(1));
    words.extend(
        properties
            .iter()
            .filter(|(_, is_set)| *is_set)
            .map(|&(property, _)| property.to_owned()),
    );
    let defaults = arg
        .get_default_values()
        .iter()
        .filter(|value| !is_flag || **value != "false");
    words.extend(defaults.map(|value| format!("default={}", value.display())));
    let values = arg.get_possible_values().into_iter().filter(|_| !is_flag);
    words.extend(values.map(|value| format!("={}", value.get_name())));
    words
}

/// Today's command line. Each command has the global options too.
fn present() -> BTreeMap<String, Words> {
    let mut definition = Cli::plain_definition();
    definition.build();
    let mut lines = BTreeMap::new();
    for (path, command) in commands("fleetctl", &definition) {
        for arg in command.get_arguments().filter(|arg| arg.get_id() != "help") {
            lines.insert(format!("{path} {}", names(arg)[0]), words(arg));
        }
        let aliases = command
            .get_all_aliases()
            .map(|alias| format!("alias={alias}"));
        let alone = (!command.is_subcommand_required_set()).then(|| "alone".to_owned());
        lines.insert(path, aliases.chain(alone).collect());
    }
    lines
}

fn parent(subject: &str) -> &str {
    subject.rsplit_once(' ').unwrap_or_default().0
}

/// Describes how today's words would break a script that relies on the released ones (`then`): a
/// word is gone, or a new word restricts the use. `None` if they are compatible.
fn breach(then: &Words, now: Option<&Words>) -> Option<String> {
    let Some(now) = now else {
        return Some("is missing".to_owned());
    };
    let took_any_value = !then.iter().any(|word| word.starts_with('='));
    let restricts = |word: &&String| {
        *word == REQUIRED
            || word.starts_with("default=")
            || (took_any_value && word.starts_with('='))
    };
    let lost = Vec::from_iter(then.difference(now).filter(|word| *word != REQUIRED));
    let gained = Vec::from_iter(now.difference(then).filter(restricts));
    (lost.len() + gained.len() > 0).then(|| format!("has lost {lost:?} and gained {gained:?}"))
}

#[test]
fn every_released_command_and_option_keeps_its_meaning() {
    let own_file = format!("{DIRECTORY}/{}.txt", env!("CARGO_PKG_VERSION"));
    let (present, mut released, mut breaches) = (present(), BTreeMap::new(), Vec::new());
    for path in scenario::files(DIRECTORY, "txt")
        .into_iter()
        .filter(|path| !path.ends_with(&own_file))
    {
        for line in std::fs::read_to_string(&path).unwrap().lines() {
            let (subject, words) = line.split_once(':').unwrap();
            let then = words.split_whitespace().map(str::to_owned).collect();
            breaches.extend(
                breach(&then, present.get(subject))
                    .map(|breach| format!("{}: {subject} {breach}", path.display())),
            );
            released.insert(subject.to_owned(), then);
        }
    }
    let mut changes = String::new();
    for (subject, words) in present {
        let (before, command) = (released.get(&subject), parent(&subject));
        if before.is_none() && words.contains(REQUIRED) && released.contains_key(command) {
            breaches.push(format!("{subject} is new and required"));
        }
        let is_inherited = words.contains("global") && command != "fleetctl";
        if before != Some(&words) && !is_inherited {
            changes += &format!(
                "{subject}:{}\n",
                String::from_iter(words.iter().flat_map(|word| [" ", word]))
            );
        }
    }
    assert!(breaches.is_empty(), "{}", breaches.join("\n"));
    scenario::check(own_file.as_ref(), &changes);
}

/// clap gives two options with one ID the same value, and says nothing.
#[test]
fn no_option_of_a_command_hides_a_global_one() {
    let definition = Cli::plain_definition();
    let identifiers = |arg: &Arg| [names(arg), vec![arg.get_id().to_string()]].concat();
    let global = Words::from_iter(definition.get_arguments().flat_map(identifiers));
    let mut hiding = Vec::new();
    for (path, command) in definition
        .get_subcommands()
        .flat_map(|command| commands(command.get_name(), command))
    {
        let own = command.get_arguments().flat_map(identifiers);
        hiding.extend(
            own.filter(|identifier| global.contains(identifier))
                .map(|identifier| format!("{path} {identifier}")),
        );
    }
    assert!(hiding.is_empty(), "{hiding:#?}");
}
