//! The options that podman gets for a container, a pod, a volume or a network.
//!
//! An option has many spellings: a key of a Quadlet, `PodmanArgs=`, or `podman run` in a command, each
//! with short and long names. Here they all become the long option of podman's command line.

use model::files::words;
use unitfile::{UnitName, expand_specifiers};

use crate::{Quadlet, input};

/// The options that concern a machine: the long name, an alias or "", and the key of a Quadlet.
const OPTIONS: [(&str, &str, &str); 13] = [
    ("--device", "", "AddDevice"),
    ("--hostname", "-h", "HostName"),
    ("--ip", "", "IP"),
    ("--ip6", "", "IP6"),
    ("--label", "-l", "Label"),
    ("--mount", "", "Mount"),
    ("--network", "--net", "Network"),
    ("--network-alias", "--net-alias", "NetworkAlias"),
    ("--pod", "", "Pod"),
    ("--publish", "-p", "PublishPort"),
    ("--rootfs", "", "Rootfs"),
    ("--subnet", "", "Subnet"),
    ("--volume", "-v", "Volume"),
];

/// The common options that take no value. The parser assumes that all others take one, so a switch
/// that is missing here swallows the next word, which may be the image.
const SWITCHES: &str = "--detach --disable-content-trust --env-host --http-proxy --init --interactive --no-healthcheck \
     --no-hosts --oom-kill-disable --passwd --privileged --publish-all --quiet --read-only --read-only-tmpfs \
     --replace --rm --rmi --sig-proxy --tls-verify --tty --unsetenv-all --use-api-socket";

/// The short options without a value.
const SHORT_SWITCHES: [char; 5] = ['d', 'i', 't', 'q', 'P'];

/// The options of one command of podman or Docker, with their long names.
#[derive(Debug, Default)]
pub struct Invocation {
    options: Vec<(String, String)>,
    /// Whether it certainly has `--detach`.
    pub(crate) is_detached: bool,
}

impl Invocation {
    /// The options that the generator writes for a stored Quadlet, after a machine has adapted it.
    pub fn of_quadlet(unit: &UnitName, quadlet: &Quadlet) -> Invocation {
        let (adapted, uses) = (input::adapted(unit, quadlet), quadlet.uses());
        // replaces a Quadlet's file name, as in `data.volume:`, with its name in podman
        let resolve = |field: &str| {
            let name = field.trim_end_matches([':', ',']);
            let used = uses.iter().find(|used| used.name.to_string() == name);
            used.map_or(name, |used| &used.podman_name).to_owned() + &field[name.len()..]
        };
        let mut arguments = vec![format!("--name={}", adapted.podman_name())];
        for (option, _, key) in OPTIONS {
            let values = match key {
                "Volume" | "Rootfs" => adapted.values(key).into_iter().map(str::to_owned).collect(),
                _ => adapted.words(key),
            };
            for value in values {
                let mode = if value.ends_with(".container") {
                    "container:"
                } else {
                    ""
                };
                let value = String::from_iter(value.split_inclusive([':', ',', '=']).map(resolve));
                arguments.push(format!("{option}={mode}{value}"));
            }
        }
        if let Some(device) = adapted.value("Device") {
            arguments.push(format!("--opt=device={device}"));
        }
        if let Some(options) = adapted.value("Options") {
            arguments.push(format!("--opt=o={options}"));
        }
        arguments.extend(adapted.words("PodmanArgs"));
        Invocation::parse(&Vec::from_iter(
            arguments
                .iter()
                .map(|argument| expand_specifiers(argument, unit)),
        ))
    }

    /// The containers that a command line creates, even within `sh -c`.
    pub fn in_command(line: &str) -> Vec<Invocation> {
        let is_engine = |word: &String| {
            !word.contains(['=', ' ']) && (word.ends_with("podman") || word.ends_with("docker"))
        };
        let outer = words(line);
        let scripts = outer
            .iter()
            .filter(|word| word.contains(' '))
            .map(|script| words(script));
        let mut found = Vec::new();
        for command in scripts.chain([outer.clone()]) {
            let mut rest = command.iter();
            // each `any` consumes the words up to its match, so `rest` begins after `run`
            while rest.any(is_engine) && rest.any(|word| word == "run" || word == "create") {
                found.push(Invocation::parse(&mut rest));
            }
        }
        found
    }

    /// Reads options up to the image.
    pub(crate) fn parse<'a>(arguments: impl IntoIterator<Item = &'a String>) -> Invocation {
        let (mut arguments, mut options) = (arguments.into_iter().peekable(), Vec::new());
        let (mut is_detached, mut may_follow_image) = (false, false);
        // a variable such as `$OPTIONS` is skipped, instead of being taken for the image
        while let Some(word) = arguments.next_if(|word| word.starts_with(['-', '$', '\\'])) {
            may_follow_image |= word.starts_with("${");
            is_detached |= detaches(word) && !may_follow_image;
            let Some((name, attached)) = split_option(word) else {
                continue;
            };
            let value = attached
                .or_else(|| Some(arguments.next_if(|next| !next.starts_with('-'))?.as_str()));
            if let Some(value) = value {
                options.push((long_name(&name).to_owned(), value.to_owned()));
            }
        }
        Invocation {
            options,
            is_detached,
        }
    }

    /// The options with their values.
    pub fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The values of an option.
    pub fn values(&self, option: &str) -> impl Iterator<Item = &str> {
        self.options()
            .filter(move |(name, _)| *name == option)
            .map(|(_, value)| value)
    }
}

/// Whether a word is `--detach`, or has `-d` among its short switches.
fn detaches(word: &str) -> bool {
    let letters = word.strip_prefix('-').unwrap_or_default().chars();
    let mut switches = letters.take_while(|letter| SHORT_SWITCHES.contains(letter));
    matches!(word, "--detach" | "--detach=true") || switches.any(|letter| letter == 'd')
}

/// Returns `--publish` for `-p`. A name that is not an alias stays as it is.
fn long_name(name: &str) -> &str {
    match OPTIONS.iter().find(|(_, alias, _)| *alias == name) {
        Some(&(long, ..)) => long,
        None => name,
    }
}

/// Splits `--name=web` or `-dp80:80` into the option and its attached value. `--name` alone has no
/// attached value. Returns `None` for a switch such as `--rm`, and for a word that is not an option.
fn split_option(word: &str) -> Option<(String, Option<&str>)> {
    if word.starts_with("--") {
        let (name, value) = word
            .split_once('=')
            .map_or((word, None), |(name, value)| (name, Some(value)));
        return SWITCHES
            .split(' ')
            .all(|switch| switch != name)
            .then(|| (name.to_owned(), value));
    }
    let (letter, value) = word
        .strip_prefix('-')?
        .trim_start_matches(SHORT_SWITCHES)
        .split_at_checked(1)?;
    Some((
        format!("-{letter}"),
        Some(value.trim_start_matches('=')).filter(|value| !value.is_empty()),
    ))
}
