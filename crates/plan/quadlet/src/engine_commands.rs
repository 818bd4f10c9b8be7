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

/// The programs and their commands that leave the processes of a container to a daemon, or to a scope.
const PROGRAMS: [&str; 5] = [
    "docker",
    "docker-compose",
    "nerdctl",
    "podman",
    "podman-compose",
];
const COMMANDS: [&str; 5] = ["run", "start", "compose", "play", "up"];

/// With one of these, a command may reach the engine of another machine.
const OTHER_ENGINE: [&str; 4] = ["DOCKER_HOST=", "DOCKER_CONTEXT=", "CONTAINER_HOST=", "ssh "];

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
        if PROGRAMS.iter().any(|it| line.contains(it)) && Quadlet::of(file).is_none() {
            let outer = words(&with_variables(line, file));
            let scripts = outer.iter().filter(|word| word.contains(' '));
            for words in scripts.map(|it| words(it)).chain([outer.clone()]) {
                let words = Vec::from_iter(words.iter().map(|it| expand_specifiers(it, unit)));
                let commands = words.split_inclusive(|it| it.ends_with([';', '&', '|']));
                found.extend(commands.filter_map(read_command));
            }
        }
    }
    let variables = file
        .values("Service", "Environment")
        .chain(start_commands(file));
    let mut texts = variables.filter(|_| !found.is_empty());
    if texts.any(|text| OTHER_ENGINE.iter().any(|it| text.contains(it))) {
        found.iter_mut().for_each(|it| it.container = None);
    }
    found
}

/// Returns the values of `ExecStart=` with the option that gives Docker's containers the cluster's names.
/// `None` if no command needs it. podman takes the name servers from the resolv.conf of the service.
pub fn starts_with_names(file: &UnitFile) -> Option<Vec<String>> {
    let with_option = |line: &str| {
        let has_own = |(option, value): (&str, &str)| {
            // a variable may stand for any network
            let is_special = value == "none" || value.contains([':', '$']);
            ["--dns", "--pod"].contains(&option) || (option == "--network" && is_special)
        };
        let invocations = Invocation::in_command(&with_variables(line, file));
        // after the prefix `:`, systemd expands no variables
        let prefixes = line.split(['/', ' ']).next().unwrap_or_default();
        let has_servers = line.contains(PODMAN_VARIABLE)
            || prefixes.contains(':')
            || OTHER_ENGINE.iter().any(|it| line.contains(it))
            || invocations.iter().any(|it| it.options().any(has_own));
        let runs = ["docker run ", "docker container run "].into_iter();
        runs.filter(|_| !has_servers)
            .fold(line.to_owned(), |line, run| {
                line.replace(run, &format!("{run}${PODMAN_VARIABLE} "))
            })
    };
    let lines = start_commands(file);
    let adapted = Vec::from_iter(lines.iter().map(|line| with_option(line)));
    (adapted != lines).then_some(adapted)
}

fn start_commands(file: &UnitFile) -> Vec<&str> {
    let lines = Vec::from_iter(file.values("Service", "ExecStart"));
    let since_reset = lines.rsplit(|line| line.trim().is_empty()).next();
    since_reset.unwrap_or_default().to_vec()
}

/// Replaces the variables that `Environment=` sets. The later assignment counts, and of two names that
/// begin alike, the longer one.
fn with_variables(line: &str, file: &UnitFile) -> String {
    let all = file.values("Service", "Environment").flat_map(assignments);
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|assignment| assignment.find('='));
    let variables = all.iter().rev().filter_map(|it| it.split_once('='));
    variables.fold(line.to_owned(), |line, (name, value)| {
        line.replace(&format!("${{{name}}}"), value)
            .replace(&format!("${name}"), value)
    })
}

fn read_command(words: &[String]) -> Option<EngineCommand> {
    let (position, program) = words.iter().enumerate().find_map(|(position, word)| {
        let name = word.rsplit('/').next()?;
        let name = name.trim_start_matches(['-', '+', '!', '@', ':']);
        Some((position, PROGRAMS.into_iter().find(|it| *it == name)?))
    })?;
    let arguments = &words[position + 1..];
    let command = arguments.iter().position(|it| COMMANDS.contains(&&**it))?;
    let (before, rest) = (&arguments[..command], &arguments[command + 1..]);
    let options = Invocation::parse(rest);
    if options.values("--cgroups").any(|mode| mode == "split") {
        return None;
    }
    let is_attached = |word: &String| ["-a", "-ai", "-ia", "--attach"].contains(&word.as_str());
    let name = match arguments[command].as_str() {
        // an option before the command may choose another machine's engine
        _ if before.iter().any(|word| word != "container") => None,
        "run" => options.values("--name").next(),
        // without `--attach`, the service may only nudge the container of another
        "start" if rest.iter().any(is_attached) => rest
            .iter()
            .map(String::as_str)
            .find(|it| !it.starts_with('-')),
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
        assert_eq!(adapted("docker run --dns 10.0.0.1 a"), None);
        assert_eq!(adapted("docker run --net=container:b a"), None);
        assert_eq!(adapted("docker run $N a\nEnvironment=N=--net=none"), None);
        assert_eq!(adapted(":/usr/bin/docker run a"), None);
    }
}
