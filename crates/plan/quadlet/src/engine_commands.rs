//! The containers that an ordinary service runs with `docker` or `podman`.

use model::container::{Container, Engine};
use model::files::words;
use unitfile::{UnitFile, UnitName, expand_specifiers};

use crate::engine_options::with_mark;
use crate::environment::assignments;
use crate::{Invocation, Quadlet};

/// The programs whose containers run below a daemon or in a scope, outside of the calling unit.
const PROGRAMS: [&str; 5] = [
    "docker",
    "docker-compose",
    "nerdctl",
    "podman",
    "podman-compose",
];
/// Their words that create or start containers.
const COMMANDS: [&str; 5] = ["run", "create", "start", "play", "up"];
/// Their subcommands that have such words below them, and run containers that get no mark.
const GROUPS: [&str; 4] = ["compose", "kube", "play", "pod"];
/// Their global options without a value.
const SWITCHES: [&str; 9] = [
    "-D",
    "--debug",
    "--tls",
    "--tlsverify",
    "-r",
    "--remote",
    "--syslog",
    "--noout",
    "--transient-store",
];

/// The options whose commands start a service.
pub(crate) const START_OPTIONS: [&str; 3] = ["ExecStartPre", "ExecStart", "ExecStartPost"];

/// With one of these variables, programs or options, a command may reach the engine of another machine, or
/// another store of containers.
const OTHER_ENGINE: [&str; 14] = [
    "--root",
    "--runroot",
    "DOCKER_HOST",
    "DOCKER_CONTEXT",
    "CONTAINER_HOST",
    "ssh",
    "-H",
    "--host",
    "-c",
    "--context",
    "--connection",
    "-r",
    "--remote",
    "--url",
];

/// A command of a service that runs containers outside of the unit's control group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineCommand {
    /// The program, such as `docker`.
    pub program: &'static str,
    /// How the machine finds the container.
    pub ownership: Ownership,
    /// Whether the engine starts the container again after it was killed (`--restart`).
    pub is_restarted: bool,
    /// Whether the command ends while the container runs.
    pub is_detached: bool,
}

/// How a machine knows that a container belongs to a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ownership {
    /// The command creates the container, and gets a [mark](model::container::MARK).
    Marked,
    /// The command starts an existing container, and stays attached to it.
    Attached(Container),
    /// It does not.
    Unknown,
}

impl EngineCommand {
    /// Whether the machine can tell which container the command runs.
    pub fn is_known(&self) -> bool {
        self.ownership != Ownership::Unknown
    }

    /// Whether the machine can pause and end what the command runs, without the engine's help.
    pub fn can_be_fenced(&self) -> bool {
        self.is_known() && !self.is_restarted
    }
}

/// Returns the commands of an ordinary service that run containers, even within `sh -c`.
pub fn engine_commands(unit: &UnitName, file: &UnitFile) -> Vec<EngineCommand> {
    let (mut found, mut has_created) = (Vec::new(), false);
    for line in START_OPTIONS
        .iter()
        .flat_map(|option| lines_of(file, option))
    {
        let expanded = with_variables(line, file).to_ascii_lowercase();
        if PROGRAMS.iter().any(|it| expanded.contains(it)) && Quadlet::of(file).is_none() {
            let is_local = !may_be_remote(line, file);
            // the text does not show the commands that a variable contains
            let can_be_marked = is_local && with_mark(line, "") != line;
            for words in commands(line, file) {
                let words = Vec::from_iter(words.iter().map(|word| expand_specifiers(word, unit)));
                let Some((verb, mut command)) = read_command(&words) else {
                    continue;
                };
                match verb {
                    "run" | "create" if can_be_marked => has_created = true,
                    // it starts the container that the unit has created
                    "start" if is_local && has_created && !command.is_known() => {
                        command.ownership = Ownership::Marked;
                    }
                    "start" if is_local => {}
                    _ => command.ownership = Ownership::Unknown,
                }
                found.push(command);
            }
        }
    }
    found
}

/// Whether a unit stays active after a command that has left its container running.
pub fn has_detached_container(unit: &UnitName, file: &UnitFile) -> bool {
    let is_detached = |it: &EngineCommand| it.is_detached && it.is_known();
    file.is_enabled("Service", "RemainAfterExit")
        && engine_commands(unit, file).iter().any(is_detached)
}

/// The words of each command in a line, including those in the scripts among its arguments.
pub(crate) fn commands(line: &str, file: &UnitFile) -> Vec<Vec<String>> {
    // systemd splits the value of `$NAME`, and not that of `${NAME}`
    let expand = |word: &String| match with_variables(word, file) {
        value if word.starts_with('$') && !word.contains(['{', ' ']) => words(&value),
        value => vec![value],
    };
    let outer = Vec::from_iter(words(line).iter().flat_map(expand));
    let scripts = outer.iter().filter(|word| word.contains(' '));
    let inner = scripts
        .flat_map(|script| split_script(script))
        .map(|command| words(&command));
    inner
        .chain(outer.split(|word| word == ";").map(<[String]>::to_vec))
        .collect()
}

/// Splits a script at `;`, `&` and `|`, except within quotes. `$(...)` becomes a script of its own, and
/// leaves `$`, so that nothing inside it splits a command or a word.
fn split_script(script: &str) -> Vec<String> {
    let (mut commands, mut command) = (Vec::new(), String::new());
    let (mut quote, mut depth, mut inner) = (None, 0_usize, String::new());
    for char in script.chars() {
        match char {
            '(' if depth == 0 && command.ends_with('$') => depth = 1,
            ')' if depth == 1 => {
                depth = 0;
                commands.extend(split_script(&std::mem::take(&mut inner)));
            }
            _ if depth > 0 => {
                depth = depth + usize::from(char == '(') - usize::from(char == ')');
                inner.push(char);
            }
            ';' | '&' | '|' if quote.is_none() => commands.push(std::mem::take(&mut command)),
            _ => {
                if quote == Some(char) {
                    quote = None;
                } else if quote.is_none() && matches!(char, '"' | '\'') {
                    quote = Some(char);
                }
                command.push(char);
            }
        }
    }
    commands.push(command);
    commands
}

/// Whether a command line may reach the engine of another machine, as `docker -H HOST run` does.
/// Only `Environment=` and the words before `run` count. The rest, such as `-v /srv/ssh:/ssh`, is
/// for the container.
pub(crate) fn may_be_remote(line: &str, file: &UnitFile) -> bool {
    // `is_of_engine` says that the word follows the engine's name. An option counts only there:
    // `-c` chooses a context in `docker -c`, but not in `sh -c`.
    let chooses_engine = |word: &String, is_of_engine: bool| {
        let name = word.split('=').next().unwrap_or_default();
        let name = if name.starts_with("-H") {
            "-H"
        } else {
            name.rsplit('/').next().unwrap_or(name)
        };
        OTHER_ENGINE.contains(&name) && (is_of_engine || !name.starts_with('-'))
    };
    let mut variables = file.values("Service", "Environment").flat_map(assignments);
    variables.any(|assignment| chooses_engine(&assignment, false))
        || commands(line, file).iter().any(|words| {
            let before = words
                .iter()
                .take_while(|word| !COMMANDS.contains(&word.as_str()));
            let engine = find_program(words).map_or(usize::MAX, |(position, _)| position);
            before
                .enumerate()
                .any(|(position, word)| chooses_engine(word, position > engine))
        })
}

/// The values of an option such as `ExecStart=` after the last empty one, which resets the list.
pub(crate) fn lines_of<'a>(file: &'a UnitFile, option: &'a str) -> Vec<&'a str> {
    let lines = Vec::from_iter(file.values("Service", option));
    let since_reset = lines.rsplit(|line| line.trim().is_empty()).next();
    since_reset.unwrap_or_default().to_vec()
}

/// Replaces the variables that `Environment=` sets. The last assignment of a name counts. Longer
/// names are replaced first, so that `$DB_HOST` is not read as `$DB` followed by `_HOST`.
pub(crate) fn with_variables(line: &str, file: &UnitFile) -> String {
    let all = file.values("Service", "Environment").flat_map(assignments);
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|assignment| assignment.find('='));
    let variables = all
        .iter()
        .rev()
        .filter_map(|assignment| assignment.split_once('='));
    variables.fold(line.to_owned(), |line, (name, value)| {
        line.replace(&format!("${{{name}}}"), value)
            .replace(&format!("${name}"), value)
    })
}

/// Returns the position and name of the first word that is one of `PROGRAMS`, such as
/// `-/usr/bin/docker`.
fn find_program(words: &[String]) -> Option<(usize, &'static str)> {
    words.iter().enumerate().find_map(|(position, word)| {
        let name = word.rsplit('/').next()?;
        let name = name.trim_start_matches(['-', '+', '!', '@', ':']);
        // a variable from a file, such as `${DOCKER}`
        let variable = name
            .strip_prefix('$')
            .map(|it| it.trim_matches(['$', '{', '}']).to_ascii_lowercase());
        let name = variable.as_deref().unwrap_or(name);
        Some((
            position,
            PROGRAMS.into_iter().find(|program| *program == name)?,
        ))
    })
}

/// Returns the position of the subcommand among the arguments of an engine. It follows the global
/// options, and the word `container`.
pub(crate) fn subcommand(arguments: &[impl AsRef<str>]) -> Option<usize> {
    let mut position = 0;
    loop {
        position += match arguments.get(position)?.as_ref() {
            "container" => 1,
            word if SWITCHES.contains(&word) || word.starts_with('$') => 1,
            word if word.starts_with('-') => 1 + usize::from(!word.contains('=')),
            _ => return Some(position),
        };
    }
}

/// Returns the subcommand, and the command as if it were for the engine of this machine.
fn read_command(words: &[String]) -> Option<(&str, EngineCommand)> {
    let (position, program) = find_program(words)?;
    let arguments = &words[position + 1..];
    let (verb, rest) = arguments[subcommand(arguments)?..].split_first()?;
    let is_command = |word: &String| COMMANDS.contains(&word.as_str());
    if !(is_command(verb) || (GROUPS.contains(&verb.as_str()) && rest.iter().any(is_command))) {
        return None;
    }
    let options = Invocation::parse(rest);
    // with these modes, the container stays in the unit's control group
    if options
        .values("--cgroups")
        .any(|mode| ["split", "disabled"].contains(&mode))
    {
        return None;
    }
    let attaches = |word: &String| ["-a", "-ai", "-ia", "--attach"].contains(&word.as_str());
    let is_attached = rest.iter().any(attaches);
    let ownership = Engine::named(program).and_then(|engine| match verb.as_str() {
        "run" | "create" => Some(Ownership::Marked),
        // without `--attach`, the started container may belong to another service
        "start" if is_attached => {
            let name = rest.iter().find(|word| !word.starts_with('-'))?;
            Container::new(engine, name).map(Ownership::Attached)
        }
        _ => None,
    });
    let command = EngineCommand {
        program,
        ownership: ownership.unwrap_or(Ownership::Unknown),
        is_restarted: options.values("--restart").any(|policy| policy != "no"),
        is_detached: options.is_detached || (verb == "start" && !is_attached),
    };
    // only the two engines get marks
    Some((
        if Engine::named(program).is_some() {
            verb
        } else {
            ""
        },
        command,
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn service(lines: &str) -> UnitFile {
        UnitFile::parse(format!("[Service]\n{lines}\n").as_bytes()).unwrap()
    }

    #[test]
    fn a_container_is_known_if_the_unit_creates_it_or_attaches_to_it() {
        let unit = UnitName::parse("web@1.service").unwrap();
        for (command, expected) in [
            ("/usr/bin/docker run --rm nginx", "marked"),
            ("docker run \\\n --name a ${IMAGE} --name b -d", "marked"),
            ("sh -c 'docker rm a; exec docker run --name a b'", "marked"),
            ("-podman container run -dit --name a b", "marked,detached"),
            (
                "docker --config /root/dc --debug run --detach b",
                "marked,detached",
            ),
            ("docker run b -d", "marked"),
            ("docker run --restart=always b", "marked,restarted"),
            (
                "docker wait a\nExecStartPre=docker run -d --name a b",
                "marked,detached",
            ),
            (
                "docker start a\nExecStartPre=docker create --name a b",
                "marked marked,detached",
            ),
            ("docker run -v /srv/ssh:/.ssh -e DOCKER_HOST=x b", "marked"),
            ("sh -c 'docker run -e H=$$(cat /a | b) b'", "marked"),
            (
                "sh -c '${DOCKER} run b'\nEnvironment=DOCKER=/bin/docker",
                "marked",
            ),
            ("sh -c '${DOCKER} run b'", "marked"),
            ("sh -c 'docker wait $$(docker run -d b)'", "marked,detached"),
            ("podman --root /srv/containers run b", "unknown"),
            ("docker start -a %p-%i", "docker:web-1"),
            ("docker start a", "unknown,detached"),
            (
                "sh -c '${RUN} b'\nEnvironment=\"RUN=docker run\"",
                "unknown",
            ),
            ("ssh far 'docker run b'", "unknown"),
            ("docker run b\nEnvironment=DOCKER_HOST=tcp://far", "unknown"),
            ("docker -H ssh://far run b", "unknown"),
            ("docker compose -f a.yml up", "unknown"),
            ("docker-compose -f a.yml run b", "unknown"),
            ("nerdctl run b", "unknown"),
            ("podman play kube a.yml", "unknown"),
            ("docker run b\nExecStart=\nExecStart=true", ""),
            ("podman run --cgroups split b", ""),
            ("docker exec a run", ""),
            ("docker --debug network create a", ""),
            ("docker compose pull", ""),
            ("/usr/bin/docker-registry run", ""),
        ] {
            let found = engine_commands(&unit, &service(&format!("ExecStart={command}")));
            let describe = |it: EngineCommand| {
                let ownership = match it.ownership {
                    Ownership::Marked => "marked".to_owned(),
                    Ownership::Attached(container) => container.to_string(),
                    Ownership::Unknown => "unknown".to_owned(),
                };
                let facts = [
                    (it.is_detached, ",detached"),
                    (it.is_restarted, ",restarted"),
                ];
                ownership + &String::from_iter(facts.iter().filter(|it| it.0).map(|it| it.1))
            };
            let names = Vec::from_iter(found.into_iter().map(describe));
            assert_eq!(names.join(" "), expected, "{command}");
        }
    }
}
