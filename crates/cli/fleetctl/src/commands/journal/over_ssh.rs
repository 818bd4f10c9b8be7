//! Runs journalctl on the machines of a unit, for servers that cannot ask other machines.

use std::process::ExitCode;

use anyhow::bail;
use futures_util::future::try_join_all;
use terminal::output;
use unitfile::UnitName;

use super::{Options, find_unit, last_lines};
use crate::connect::Connection;
use crate::machines::{MachineRef, machines_of_unit};
use crate::remote;

pub(super) async fn run(
    cluster: &Connection,
    options: &Options,
    names: &[String],
    machine_ids: &[String],
) -> anyhow::Result<ExitCode> {
    let Connection { client, ssh } = cluster;
    let name = match names {
        [name] if UnitName::parse(name).is_ok() => name,
        _ => bail!("This server can show the journal of only one unit at a time"),
    };
    let unit = find_unit(client, name).await?;
    let machines = machines_of_unit(client, &unit, machine_ids).await?;
    if machines.is_empty() || unit.desired_state == "inactive" {
        bail!("Unit {name} does not appear to be running.");
    }
    let command_line = journalctl(name, options);
    let words: Vec<&str> = command_line.iter().map(String::as_str).collect();
    // several journalctl cannot share a terminal
    let terminal = remote::has_terminal() && !(options.follow && machines.len() > 1);
    let show = |machine| remote::run(ssh, machine, options.port.ssh_port, &words, terminal);
    if options.follow {
        for machine in &machines {
            print_heading(machine, &machines);
        }
        // concurrently: journalctl --follow does not end
        let exit_codes = try_join_all(machines.iter().map(show)).await?;
        return Ok(first_failure(exit_codes));
    }
    let mut exit_codes = Vec::new();
    for machine in &machines {
        print_heading(machine, &machines);
        exit_codes.push(show(machine).await?);
    }
    Ok(first_failure(exit_codes))
}

/// Prints whose journal follows, if there are several machines.
fn print_heading(machine: &MachineRef, machines: &[MachineRef]) {
    if machines.len() > 1 {
        output::eprint(&format!("On {machine}:"));
    }
}

/// Finds the first of the last entries since a time, and prints the journal from there. With `--since`
/// and `--lines`, journalctl prints the oldest entries up to systemd 253. Arguments: the number of
/// entries, the time, and the command line of journalctl.
const LAST_SINCE: &str = r#"lines=$1 since=$2; shift 2
cursor=$("$@" --quiet --reverse --since="$since" --lines="$lines" --output=json --output-fields=_PID |
    sed -n 's/.*"__CURSOR" *: *"\([^"]*\)".*/\1/p' | tail -n 1)
[ -z "$cursor" ] || exec "$@" --cursor="$cursor""#;

fn journalctl(unit: &str, options: &Options) -> Vec<String> {
    let seconds = |time: u64| format!("@{}", time / 1000);
    let lines = last_lines(options);
    if let (Some(since), Some(lines), false) = (options.since, lines, options.follow) {
        let script = ["sh", "-c", LAST_SINCE, "sh"].map(str::to_owned);
        let window = [lines.to_string(), seconds(since)];
        let all = journalctl_with(unit, options, "all", None);
        return script.into_iter().chain(window).chain(all).collect();
    }
    let lines = lines.map_or_else(|| "all".to_owned(), |lines| lines.to_string());
    journalctl_with(unit, options, &lines, options.since.map(seconds))
}

fn journalctl_with(
    unit: &str,
    options: &Options,
    lines: &str,
    since: Option<String>,
) -> Vec<String> {
    let mut command_line = Vec::new();
    if options.sudo {
        command_line.push("sudo".to_owned());
    }
    command_line.extend([
        "journalctl".to_owned(),
        // one word: a unit name may start with a dash
        format!("--unit={unit}"),
        "--no-pager".to_owned(),
        "-n".to_owned(),
        lines.to_owned(),
        format!("--output={}", options.output.name()),
    ]);
    command_line.extend(
        options
            .grep
            .iter()
            .map(|pattern| format!("--grep={pattern}")),
    );
    command_line.extend(
        options
            .priority
            .iter()
            .map(|priority| format!("--priority={priority}")),
    );
    command_line.extend(since.map(|time| format!("--since={time}")));
    let until = options.until.map(|time| time / 1000);
    command_line.extend(until.map(|seconds| format!("--until=@{seconds}")));
    if options.follow {
        command_line.push("-f".to_owned());
    }
    command_line
}

fn first_failure(exit_codes: Vec<u8>) -> ExitCode {
    let failed = exit_codes.into_iter().find(|code| *code != 0);
    failed.map_or(ExitCode::SUCCESS, ExitCode::from)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods)]
    use super::journalctl;
    use crate::cli::Cli;
    use crate::commands::Command;

    fn command_line(words: &[&str]) -> Vec<String> {
        let words = ["fleetctl", "journal"].iter().chain(words).map(Into::into);
        let Ok(Some(Command::Journal(options))) = Cli::parse_args(words).map(|cli| cli.command)
        else {
            panic!("no journal command");
        };
        journalctl(&options.units[0], &options)
    }

    /// Runs the command line with a journalctl that has five entries.
    #[test]
    fn the_last_lines_since_a_time_are_the_newest() {
        let words = command_line(&["--since", "1h", "--lines", "2", "a.service"]);
        let directory = tempfile::tempdir().expect("a directory");
        let journalctl = r#"#!/bin/sh
case "$*" in
*--reverse*--since=@*--lines=2*) printf '{"MESSAGE":"\"__CURSOR\":\"no\"","__CURSOR":"s=%s;i=1"}\n' 5 4 ;;
*--cursor=s=4*) printf 'four\nfive\n' ;;
*) echo "unexpected: $*" ;;
esac
"#;
        let path = directory.path().join("journalctl");
        std::fs::write(&path, journalctl).expect("a script");
        let path = format!("{}:/usr/bin:/bin", directory.path().display());
        let run = "chmod +x \"${PATH%%:*}/journalctl\"; exec \"$@\"";
        let output = std::process::Command::new("sh")
            .args(["-c", run, "sh"])
            .args(&words)
            .env("PATH", path)
            .output()
            .expect("a shell");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "four\nfive\n");
    }

    #[test]
    fn a_unit_name_that_starts_with_a_dash_is_not_an_option() {
        let command_line = command_line(&["--", "-f.service"]);
        let has = |word: &str| command_line.iter().any(|other| other == word);
        assert!(has("--unit=-f.service"), "{command_line:?}");
        assert!(!has("-f.service"), "{command_line:?}");
    }
}
