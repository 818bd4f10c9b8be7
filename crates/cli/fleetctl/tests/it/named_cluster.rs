//! Every command acts on the cluster that was named, or refuses before it changes anything.
//!
//! The commands come from `tests/command-lines`, which `cli/previous_release.rs` keeps equal to their
//! definition. Each runs on a member of another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::thread;

use identity::{Authority, KeyPair, Subject, UserFile};

use crate::support::isolated_command;

/// The commands that use no cluster, or that only fleetd runs.
const OFFLINE: [&str; 10] = [
    "",
    "build-image",
    "cluster",
    "completion",
    "convert",
    "fd-forward",
    "man",
    "options",
    "verify",
    "version",
];

/// The arguments of commands that need more than an `x` for each required one.
const ARGUMENTS: &[(&str, &str)] = &[
    (
        "cluster join",
        "127.0.0.1:1 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
    ),
    ("cluster restore", "--yes x.service"),
    ("cluster recover", "--yes"),
    ("cluster front set", "x --access-log yes"),
    ("cluster prefer", "none"),
    ("cluster user add", "x --role viewer"),
    ("apply", "directory"),
    ("check", "directory"),
    ("diff", "--set x"),
    ("import", "--from-machines"),
    ("scale", "x@ 1"),
    ("volume remove-backups", "x x"),
];

/// The options with which `init` and `join` find the files of the test's machine.
const LOCAL_PATHS: &str = "--state-directory state --machine-id machine-id --config fleet.conf";

#[test]
fn every_command_uses_the_named_cluster_or_refuses() {
    let commands = commands();
    assert!(commands.contains_key("cluster restore") && commands.len() > 80);
    let (machine, mut faults) = (Machine::new(), Vec::new());
    for (command, arguments) in &commands {
        for naming in [
            "--cluster=./named.json",
            "FLEETCTL_CLUSTER=./named.json",
            "--tunnel=named.invalid",
        ] {
            let fault = machine.fault(naming, command, arguments);
            faults.extend(fault.map(|it| format!("{naming} {command} {arguments}: {it}")));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn an_endpoint_does_not_hide_the_named_cluster_from_a_restore() {
    let machine = Machine::new();
    let socket = machine.directory.path().join("fleet.sock");
    let arguments = format!("--yes x.service --endpoint=unix://{}", socket.display());
    let fault = machine.fault("--cluster=./named.json", "cluster restore", &arguments);
    assert_eq!(fault, None);
}

/// Returns each command with arguments that it accepts.
fn commands() -> BTreeMap<String, String> {
    let mut lines = BTreeMap::new();
    for path in testkit::scenario::files("tests/command-lines", "txt") {
        for line in fs::read_to_string(path).unwrap().lines() {
            let (subject, words) = line["fleetctl".len()..].split_once(':').unwrap();
            let words = BTreeSet::from_iter(words.split_whitespace().map(str::to_owned));
            lines.insert(subject.to_owned(), words);
        }
    }
    let commands = lines.iter().filter(|(_, words)| words.contains("alone"));
    let with_arguments = commands.map(|(command, _)| {
        let is_required = |it| {
            lines
                .get(&it)
                .is_some_and(|words| words.contains("required"))
        };
        let required = (2..).take_while(|index| is_required(format!("{command} #{index}")));
        let count = usize::from(lines.contains_key(&format!("{command} #1"))) + required.count();
        let listed = ARGUMENTS.iter().find(|it| it.0 == command.trim());
        let mut arguments = listed.map_or("x ".repeat(count), |it| format!("{} ", it.1));
        if lines.contains_key(&format!("{command} --state-directory")) {
            arguments += LOCAL_PATHS;
        }
        (command.trim().to_owned(), arguments)
    });
    with_arguments.collect()
}

/// A member of one cluster, with a login and a bastion of another. Its servers and programs write
/// to the file `log`.
struct Machine {
    directory: tempfile::TempDir,
}

impl Machine {
    fn new() -> Machine {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let log = File::options()
            .create(true)
            .append(true)
            .open(path("log"))
            .unwrap();
        fs::write(path("machine-id"), "aaaaaaaa00001111").unwrap();
        fs::write(path("x.service"), "[Service]\nExecStart=/bin/true\n").unwrap();
        fs::create_dir(path("directory")).unwrap();
        fs::copy(path("x.service"), path("directory/x.service")).unwrap();
        // A child writes the programs. This process's other children would keep them open.
        let programs = r#"for it in ssh systemctl; do
            printf '#!/bin/sh\necho %s >>log; exit 1\n' $it >$it; chmod +x $it; done"#;
        let mut shell = isolated_command("sh");
        assert!(
            shell
                .args(["-ec", programs])
                .current_dir(&directory)
                .status()
                .unwrap()
                .success()
        );

        let named = TcpListener::bind("127.0.0.1:0").unwrap();
        let (authority, key) = (Authority::create().unwrap(), KeyPair::generate().unwrap());
        let subject = Subject::User("alice".to_owned());
        let login = UserFile {
            user: "alice".to_owned(),
            members: vec![named.local_addr().unwrap().to_string()],
            ca: authority.certificate().to_owned(),
            certificate: authority.sign(&key.certificate_request, &subject).unwrap(),
            key: key.key,
        };
        login.save(&path("named.json"), false).unwrap();
        let mut named_log = log.try_clone().unwrap();
        thread::spawn(move || {
            for _closed_after_the_entry in named.incoming() {
                named_log.write_all(b"named\n").unwrap();
            }
        });
        let local = UnixListener::bind(path("fleet.sock")).unwrap();
        thread::spawn(move || {
            for mut stream in local.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                writeln!(&log, "{}", head[0]).unwrap();
                _ = stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n{}");
            }
        });
        Machine { directory }
    }

    /// Runs a command, and returns what is wrong. `naming` is an option or a variable.
    fn fault(&self, naming: &str, command: &str, arguments: &str) -> Option<String> {
        let here = self.directory.path();
        fs::write(here.join("log"), "").unwrap();
        let mut fleetctl = isolated_command(env!("CARGO_BIN_EXE_fleetctl"));
        match naming.split_once('=') {
            Some((name, value)) if !name.starts_with('-') => fleetctl.env(name, value),
            _ => fleetctl.arg(naming),
        };
        let output = fleetctl
            .arg("--request-timeout=60")
            .env("FLEETCTL_TEST_SOCKET", here.join("fleet.sock"))
            .args(
                command
                    .split_whitespace()
                    .chain(arguments.split_whitespace()),
            )
            .envs([("HOME", here), ("PATH", here)])
            .current_dir(here)
            .output()
            .unwrap();
        let log = fs::read_to_string(here.join("log")).unwrap();
        let is_named = |line: &str| line == "named" || line == "ssh";
        let is_harmless = |line: &str| is_named(line) || line == "GET /fleet/v2/cluster HTTP/1.1";
        let errors = String::from_utf8_lossy(&output.stderr);
        if !log.lines().all(is_harmless) || fs::remove_dir_all(here.join("state")).is_ok() {
            return Some(format!("has used this machine: {log}"));
        }
        let is_refused = errors.contains("; nothing was changed.") && !output.status.success();
        let is_right = is_refused || log.lines().any(is_named) || OFFLINE.contains(&command);
        (!is_right).then(|| format!("has not reached the named cluster: {errors}"))
    }
}
