//! The containers that an ordinary service runs with `docker` or `podman`.
//!
//! The engine does not know which service has asked for a container, so the name in the command is the
//! only link between the two.

use model::container::{Container, Engine};
use model::files::words;
use model::names::PODMAN_VARIABLE;
use unitfile::{UnitFile, UnitName, expand_specifiers};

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
/// Their subcommands that start containers.
const COMMANDS: [&str; 5] = ["run", "start", "compose", "play", "up"];

/// With one of these variables, programs or options, a command may reach the engine of another machine.
const OTHER_ENGINE: [&str; 12] = [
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

/// A command in `ExecStart=` that runs containers outside of the unit's control group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineCommand {
    /// The program, such as `docker`.
    pub program: &'static str,
    /// The container, if the command names one.
    pub container: Option<Container>,
    /// Whether the engine starts the container again after it was killed (`--restart`).
    pub is_restarted: bool,
}

impl EngineCommand {
    /// Whether the machine can pause and end what the command runs, without the engine's help.
    pub fn can_be_fenced(&self) -> bool {
        self.container.is_some() && !self.is_restarted
    }
}

/// Returns the containers that count as processes of a unit.
pub fn containers_of(unit: &UnitName, file: &UnitFile) -> Vec<Container> {
    let commands = engine_commands(unit, file).into_iter();
    Vec::from_iter(commands.filter_map(|command| command.container))
}

/// Returns the commands of an ordinary service that run containers, even within `sh -c`.
pub fn engine_commands(unit: &UnitName, file: &UnitFile) -> Vec<EngineCommand> {
    let mut found = Vec::new();
    for line in start_commands(file) {
        if PROGRAMS.iter().any(|program| line.contains(program)) && Quadlet::of(file).is_none() {
            let is_local = !may_be_remote(line, file);
            for words in commands(line, file) {
                let words = Vec::from_iter(words.iter().map(|word| expand_specifiers(word, unit)));
                found.extend(read_command(&words, is_local));
            }
        }
    }
    found
}

/// The words of each command in a line, including those in the scripts among its arguments.
fn commands(line: &str, file: &UnitFile) -> Vec<Vec<String>> {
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

/// Splits a script at `;`, `&` and `|`, except within quotes. `$(...)` is reduced to `$`, so that
/// nothing inside it splits a command or a word.
fn split_script(script: &str) -> Vec<String> {
    let (mut commands, mut command) = (Vec::new(), String::new());
    let (mut quote, mut depth) = (None, 0_usize);
    for char in script.chars() {
        match char {
            '(' if depth > 0 || command.ends_with('$') => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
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
fn may_be_remote(line: &str, file: &UnitFile) -> bool {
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

/// Returns the values of `ExecStart=` with `$FLEET_DNS_OPTIONS` after each `docker run`, so that
/// the container resolves the cluster's DNS names. `None` if no command changes. podman needs no
/// option: it takes the name servers from the service's resolv.conf.
pub fn starts_with_names(file: &UnitFile) -> Option<Vec<String>> {
    let lines = start_commands(file);
    let adapted = Vec::from_iter(lines.iter().map(|&line| {
        if accepts_dns_options(line, file) {
            with_dns_options(line)
        } else {
            line.to_owned()
        }
    }));
    (adapted != lines).then_some(adapted)
}

/// Whether a command line lacks `$FLEET_DNS_OPTIONS`, and would still work with it.
fn accepts_dns_options(line: &str, file: &UnitFile) -> bool {
    // after the prefix `:`, systemd expands no variables
    let prefixes = line.split(['/', ' ']).next().unwrap_or_default();
    if line.contains(PODMAN_VARIABLE) || prefixes.contains(':') || may_be_remote(line, file) {
        return false;
    }
    if commands(line, file)
        .iter()
        .any(|words| may_hide_options(words))
    {
        return false;
    }
    let conflicts_with_dns = |(option, value): (&str, &str)| match option {
        "--dns" | "--pod" => true,
        // `none`, a mode such as `container:NAME`, or a variable that may stand for either
        "--network" => value == "none" || value.contains([':', '$']),
        _ => false,
    };
    let invocations = Invocation::in_command(&with_variables(line, file));
    !invocations
        .iter()
        .any(|invocation| invocation.options().any(conflicts_with_dns))
}

/// Inserts `$FLEET_DNS_OPTIONS` after each `docker run` and `docker container run`.
fn with_dns_options(line: &str) -> String {
    let mut adapted = String::new();
    let mut follows_docker = false;
    for piece in line.split_inclusive(char::is_whitespace) {
        adapted += piece;
        let word = piece.trim();
        if matches!(word, "" | "\\" | "container") {
            continue;
        }
        if word == "run" && follows_docker {
            adapted += &format!("${PODMAN_VARIABLE} ");
        }
        follows_docker = word.ends_with("docker");
    }
    adapted
}

/// Whether a variable from an environment file stands among the options, as in
/// `docker run $OPTIONS a`. It may contain an option that Docker refuses together with `--dns`. The
/// last word is not checked, since it cannot be an option of `run`.
fn may_hide_options(words: &[String]) -> bool {
    let mut others = words.iter().rev().skip(1);
    others.any(|word| word.starts_with('$') && !word.contains(['{', ':', '=', '/']))
}

/// The values of `ExecStart=` after the last empty one, which resets the list.
fn start_commands(file: &UnitFile) -> Vec<&str> {
    let lines = Vec::from_iter(file.values("Service", "ExecStart"));
    let since_reset = lines.rsplit(|line| line.trim().is_empty()).next();
    since_reset.unwrap_or_default().to_vec()
}

/// Replaces the variables that `Environment=` sets. The last assignment of a name counts. Longer
/// names are replaced first, so that `$DB_HOST` is not read as `$DB` followed by `_HOST`.
fn with_variables(line: &str, file: &UnitFile) -> String {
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
        Some((
            position,
            PROGRAMS.into_iter().find(|program| *program == name)?,
        ))
    })
}

fn read_command(words: &[String], is_local: bool) -> Option<EngineCommand> {
    let (position, program) = find_program(words)?;
    let arguments = &words[position + 1..];
    let command = arguments
        .iter()
        .position(|word| COMMANDS.contains(&&**word))?;
    let rest = &arguments[command + 1..];
    let options = Invocation::parse(rest);
    // with `--cgroups=split`, the container stays in the unit's control group
    if options.values("--cgroups").any(|mode| mode == "split") {
        return None;
    }
    let is_attached = |word: &String| ["-a", "-ai", "-ia", "--attach"].contains(&word.as_str());
    let name = match arguments[command].as_str() {
        _ if !is_local => None,
        "run" => options.values("--name").last(),
        // without `--attach`, the started container may belong to another service
        "start" if rest.iter().any(is_attached) => rest
            .iter()
            .map(String::as_str)
            .find(|word| !word.starts_with('-')),
        _ => None,
    };
    let container = Engine::named(program).zip(name);
    Some(EngineCommand {
        program,
        container: container.and_then(|(engine, name)| Container::new(engine, name)),
        is_restarted: options.values("--restart").any(|policy| policy != "no"),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn service(lines: &str) -> UnitFile {
        UnitFile::parse(format!("[Service]\n{lines}\n").as_bytes()).unwrap()
    }

    #[test]
    fn a_container_is_known_by_the_name_in_its_command() {
        let unit = UnitName::parse("web@1.service").unwrap();
        for (command, expected) in [
            (
                "/usr/bin/docker run --rm --name %p-%i nginx",
                "docker:web-1",
            ),
            ("docker run \\\n -p 80:80 \\\n --name=a nginx", "docker:a"),
            ("docker run --name ${N} b\nEnvironment=N=%p", "docker:web"),
            (
                "sh -c 'docker rm a; exec docker run --name a b'",
                "docker:a",
            ),
            ("-podman container run -d --name a b", "podman:a"),
            ("docker start -a a", "docker:a"),
            (
                "docker run -v /srv/ssh:/.ssh -e DOCKER_HOST=x --name a b",
                "docker:a",
            ),
            ("docker run -e \"DB=a;b;\" --name b --name a c", "docker:a"),
            (
                "sh -c 'docker run -e H=$$(cat /a | b) --name a b'",
                "docker:a",
            ),
            (
                "docker run -e J=${J} --name a b\nEnvironment=\"J=x y\"",
                "docker:a",
            ),
            ("docker --config /root/dc run --name a b", "docker:a"),
            ("docker run --no-healthcheck b --name a", "unknown"),
            ("ssh far 'docker run --name a b'", "unknown"),
            (
                "docker run --name a b\nEnvironment=DOCKER_HOST=tcp://far",
                "unknown",
            ),
            ("docker start a", "unknown"),
            ("docker run nginx --name a", "unknown"),
            ("docker run --name %H nginx", "unknown"),
            ("docker run --name $UNSET nginx", "unknown"),
            ("docker -H ssh://far run --name a b", "unknown"),
            ("ssh far docker run --name a b", "unknown"),
            ("docker compose run --name a b", "unknown"),
            ("docker run --name a b\nExecStart=\nExecStart=true", ""),
            ("podman run --cgroups split --name a b", ""),
            ("docker exec a true", ""),
            ("/usr/bin/docker-registry run", ""),
        ] {
            let found = engine_commands(&unit, &service(&format!("ExecStart={command}")));
            let name =
                |it: EngineCommand| it.container.map_or("unknown".into(), |it| it.to_string());
            let names = Vec::from_iter(found.into_iter().map(name));
            assert_eq!(names.join(" "), expected, "{command}");
        }
    }

    #[test]
    fn docker_gets_the_name_servers_unless_it_has_others() {
        let adapted = |line| starts_with_names(&service(&format!("ExecStart={line}")));
        let expected = "/usr/bin/docker run $FLEET_DNS_OPTIONS --rm a";
        assert_eq!(adapted("/usr/bin/docker run --rm a").unwrap(), [expected]);
        assert_eq!(adapted(expected), None);
        assert_eq!(adapted("docker run $OPTIONS a"), None);
        assert!(adapted("docker \\\n  run a").is_some());
        assert_eq!(adapted("docker run --dns 10.0.0.1 a"), None);
        assert_eq!(adapted("docker run --net=container:b a"), None);
        assert_eq!(adapted("docker run $N a\nEnvironment=N=--net=none"), None);
        assert_eq!(adapted(":/usr/bin/docker run a"), None);
    }
}
