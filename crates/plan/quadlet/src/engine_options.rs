//! The options that a machine adds to the [engine commands](crate::engine_commands) of a service.
//!
//! An option goes right after `run`, where its meaning depends on no other word. The rest of the line
//! stays as it was written.

use model::container::MARK;
use model::names::PODMAN_VARIABLE;
use model::{Kind, Requirements};
use unitfile::{UnitFile, UnitName};

use crate::Invocation;
use crate::engine_commands::{
    START_OPTIONS, commands, lines_of, may_be_remote, subcommand, with_variables,
};

/// Returns the commands that start a service, each with its option. Those that create containers have got
/// the unit's [mark](MARK).
pub fn marked_commands(unit: &UnitName, file: &UnitFile) -> Vec<(&'static str, String)> {
    let lines = START_OPTIONS.into_iter().flat_map(|option| {
        lines_of(file, option)
            .into_iter()
            .map(move |line| (option, line))
    });
    lines
        .map(|(option, line)| (option, marked_line(unit, file, line)))
        .collect()
}

/// Returns the commands of `ExecStopPost=`.
pub fn commands_after_stop(file: &UnitFile) -> Vec<&str> {
    lines_of(file, "ExecStopPost")
}

/// Whether each command of a service empties its output file, so that one after the last would erase it.
pub fn truncates_output(file: &UnitFile) -> bool {
    let target = |option| file.values("Service", option).last().unwrap_or_default();
    ["StandardOutput", "StandardError"]
        .into_iter()
        .any(|it| target(it).starts_with("truncate:"))
}

/// Returns a command line of a service with the unit's mark, unless it may reach another machine.
pub fn marked_line(unit: &UnitName, file: &UnitFile, line: &str) -> String {
    if may_be_remote(line, file) {
        return line.to_owned();
    }
    // a service that only detaches a container ends as a job does, unless a fence must hold it
    let only_detaches = || {
        Invocation::in_command(line).iter().any(|it| it.is_detached)
            && !file.is_enabled("Service", "RemainAfterExit")
            && !Requirements::from_unit_file(unit, file).fence
    };
    let is_job = Kind::of(unit, file) == Kind::Job { remains: false } || only_detaches();
    let mark = match (expands_variables(line), is_job) {
        (true, true) => "%n/job/${INVOCATION_ID}",
        (true, false) => "%n/service/${INVOCATION_ID}",
        (false, _) => "%n/service/",
    };
    with_mark(line, mark)
}

pub(crate) fn with_mark(line: &str, value: &str) -> String {
    with_option(
        line,
        &["docker", "podman"],
        &["run", "create"],
        &format!("--env={MARK}={value}"),
    )
}

/// After the prefix `:`, systemd expands no variables.
fn expands_variables(line: &str) -> bool {
    !line
        .split(['/', ' '])
        .next()
        .unwrap_or_default()
        .contains(':')
}

/// Inserts an option after each of the `verbs` that is the subcommand of one of the `engines`.
fn with_option(line: &str, engines: &[&str], verbs: &[&str], option: &str) -> String {
    let pieces = Vec::from_iter(line.split_inclusive(char::is_whitespace));
    let is_word = |index: &usize| !matches!(pieces[*index].trim(), "" | "\\");
    let positions = Vec::from_iter((0..pieces.len()).filter(is_word));
    let words = Vec::from_iter(positions.iter().map(|index| pieces[*index].trim()));
    let mut adapted = Vec::from_iter(pieces.iter().map(|piece| (*piece).to_owned()));
    // `${DOCKER}` counts too
    let is_engine = |word: &str| {
        let name = word.trim_end_matches(['}', '"']).to_ascii_lowercase();
        engines.iter().any(|engine| name.ends_with(engine))
    };
    // the arguments of a container may look like a command, as in `-v /bin/docker:/bin/docker image run`
    let mut is_argument = false;
    for (index, word) in words.iter().enumerate() {
        is_argument &= !word.contains([';', '&', '|', '(']);
        if !is_argument
            && is_engine(word)
            && let Some(verb) = subcommand(&words[index + 1..]).map(|it| index + 1 + it)
            && verbs.contains(&words[verb])
        {
            is_argument = true;
            adapted[positions[verb]] = format!(
                "{} {option}{}",
                words[verb],
                &pieces[positions[verb]][words[verb].len()..]
            );
        }
    }
    adapted.concat()
}

/// Returns the values of `ExecStart=` with `$FLEET_DNS_OPTIONS` after each `docker run`, so that
/// the container resolves the cluster's DNS names. `None` if no command changes. podman needs no
/// option: it takes the name servers from the service's resolv.conf.
pub fn starts_with_names(file: &UnitFile) -> Option<Vec<String>> {
    let lines = lines_of(file, "ExecStart");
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
    if line.contains(PODMAN_VARIABLE) || !expands_variables(line) || may_be_remote(line, file) {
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

/// Inserts `$FLEET_DNS_OPTIONS` after each `docker run`.
fn with_dns_options(line: &str) -> String {
    with_option(line, &["docker"], &["run"], &format!("${PODMAN_VARIABLE}"))
}

/// Whether a variable from an environment file stands among the options, as in
/// `docker run $OPTIONS a`. It may contain an option that Docker refuses together with `--dns`. The
/// last word is not checked, since it cannot be an option of `run`.
fn may_hide_options(words: &[String]) -> bool {
    let mut others = words.iter().rev().skip(1);
    others.any(|word| word.starts_with('$') && !word.contains(['{', ':', '=', '/']))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn service(lines: &str) -> UnitFile {
        UnitFile::parse(format!("[Service]\n{lines}\n").as_bytes()).unwrap()
    }

    #[test]
    fn each_command_that_creates_a_container_gets_the_mark() {
        let unit = UnitName::parse("web.service").unwrap();
        let marked = |lines| {
            let options = marked_commands(&unit, &service(lines)).into_iter();
            Vec::from_iter(options.map(|(option, line)| format!("{option}={line}")))
        };
        assert_eq!(
            marked(
                "ExecStartPre=-docker rm a\nExecStartPre=docker create b\nExecStart=docker start -a a"
            ),
            [
                "ExecStartPre=-docker rm a",
                "ExecStartPre=docker create --env=FLEET_CONTAINER_OWNER=%n/service/${INVOCATION_ID} b",
                "ExecStart=docker start -a a"
            ]
        );
        assert_eq!(
            marked("Type=oneshot\nExecStart=sh -c 'podman --log-level debug container run a run'"),
            [
                "ExecStart=sh -c 'podman --log-level debug container run --env=FLEET_CONTAINER_OWNER=%n/job/${INVOCATION_ID} a run'"
            ]
        );
        assert_eq!(
            marked("ExecStart=:sh -c 'docker run -v /a/docker --rm run; docker run b'")[0]
                .matches("--env")
                .count(),
            2
        );
        for (lines, kind) in [
            ("ExecStart=docker run -d a", "/job/"),
            (
                "ExecStart=docker run -d a\nRemainAfterExit=yes",
                "/service/",
            ),
            (
                "ExecStart=docker run -d a\n[X-Fleet]\nFence=yes",
                "/service/",
            ),
        ] {
            assert!(marked(lines)[0].contains(kind), "{lines}");
        }
        for other in [
            "ExecStart=docker -H far run a",
            "ExecStart=docker volume create a",
        ] {
            assert_eq!(marked(other), [other]);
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
