//! The conformance suite on real machines: the API, the command line, and clients and scripts for
//! fleet 1.0.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use integration::conformance::transcript::{Shell, play};
use integration::conformance::{self, Player, Server};
use integration::{Backing, Cluster, Fleet, Machine};

use crate::ssh::listen_on_tcp;
use crate::support::{cluster, stories};

/// The working directory of the transcripts on the first machine.
const WORKING_DIRECTORY: &str = "/root/here";

/// Runs transcripts on the first machine. `{m1}` and `{m1:8}` stand for its id and its shortened
/// id.
struct FirstMachine<'a>(&'a Cluster);

impl FirstMachine<'_> {
    fn machine(&self) -> Result<&Machine> {
        self.0.machine("m1")
    }

    /// The placeholders and their values.
    fn placeholders(&self) -> impl Iterator<Item = (String, &str)> {
        let machines = self.0.lab.machines().iter();
        machines.flat_map(|machine| {
            let (name, id) = (machine.name(), machine.id());
            [
                (format!("{{{name}}}"), id),
                (format!("{{{name}:8}}"), &id[..8]),
            ]
        })
    }

    fn expand(&self, text: &str) -> String {
        let replace_placeholder =
            |text: String, (placeholder, value): (String, &str)| text.replace(&placeholder, value);
        self.placeholders()
            .fold(text.to_owned(), replace_placeholder)
    }

    fn insert_placeholders(&self, bytes: &[u8]) -> Vec<u8> {
        let text = String::from_utf8_lossy(bytes).into_owned();
        let replace_value =
            |text: String, (placeholder, value): (String, &str)| text.replace(value, &placeholder);
        self.placeholders().fold(text, replace_value).into_bytes()
    }
}

impl Shell for FirstMachine<'_> {
    fn write(&self, path: &str, text: &str) -> Result<()> {
        let path = format!("{WORKING_DIRECTORY}/{path}");
        self.machine()?.write_file(path, self.expand(text) + "\n")
    }

    fn run(&self, line: &str) -> Result<Output> {
        let script = format!(
            "mkdir -p {WORKING_DIRECTORY} && cd {WORKING_DIRECTORY} && {}",
            self.expand(line)
        );
        let Output {
            status,
            stdout,
            stderr,
        } = self.machine()?.run(["bash", "-c", &script])?;
        Ok(Output {
            status,
            stdout: self.insert_placeholders(&stdout),
            stderr: self.insert_placeholders(&stderr),
        })
    }
}

stories! {
    the_api_conforms_to_the_recorded_responses(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let socket = cluster.machine("m1")?.root().join("run/fleet.sock");
        // the recorded responses leave open which machine comes first by id
        let metadata = cluster.fleetctl("list-machines --fields=metadata --no-legend")?;
        let mut names: Vec<&str> = metadata.lines().collect();
        names.sort_unstable();
        ensure!(names == ["name=m1", "name=m2"], "{metadata}");
        let player = Player::of(Server::Unix(socket))?;
        for path in conformance::files("api", "txt")? {
            let text = fs::read_to_string(&path)?;
            conformance::check(&path, &player.play(&text)?)?;
        }
        Ok(())
    }

    the_command_line_conforms_to_the_recorded_transcripts(2)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let shell = FirstMachine(cluster);
        for path in conformance::files("cli", "txt")? {
            let text = fs::read_to_string(&path)?;
            conformance::check(&path, &play(&text, &shell)?)?;
        }
        Ok(())
    }
}

fn the_conformance_suite_runs_against_any_server() -> Result<()> {
    let cluster = cluster("conform-tcp", 2, Backing::EmbeddedStore)?;
    listen_on_tcp(&cluster, "m2")?;
    let mut program = cluster.lab.command(env!("CARGO_BIN_EXE_conformance"));
    program
        .args(["--endpoint", "http://10.99.0.12:49153"])
        .env_remove("UPDATE");
    let output = program.output().context("running the suite")?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && printed.contains(" passed, 0 failed"),
        "{printed}"
    );
    Ok(())
}

/// The client is a package from PyPI that was generated from the discovery document of fleet 1.0.
fn a_python_client_for_fleet_1_0_works_unchanged() -> Result<()> {
    let python = python_with_client()?;
    let cluster = cluster("python", 2, Backing::EmbeddedStore)?;
    listen_on_tcp(&cluster, "m2")?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance/clients/python-fleet.py");
    let socket = cluster.machine("m1")?.root().join("run/fleet.sock");
    let socket = socket.to_string_lossy().replace('/', "%2F");
    for endpoint in [
        "http://10.99.0.12:49153".to_owned(),
        format!("http+unix://{socket}"),
    ] {
        let mut command = cluster.lab.command(&python);
        let output = command
            .arg(&script)
            .arg(&endpoint)
            .output()
            .context("running python")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let content = output.status.success() && printed == "python-fleet is content\n";
        ensure!(content, "{endpoint}: {printed}{stderr}");
    }
    Ok(())
}

/// A Python environment with the client. It is installed once and reused.
fn python_with_client() -> Result<PathBuf> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python-fleet");
    let requirements =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance/clients/requirements.txt");
    let (python, done) = (folder.join("bin/python"), folder.join("requirements.txt"));
    if fs::read(&done).ok() == fs::read(&requirements).ok() {
        return Ok(python);
    }
    run(Command::new("python3")
        .args(["-m", "venv", "--clear"])
        .arg(&folder))?;
    run(Command::new(&python)
        .args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--no-compile",
            "--requirement",
        ])
        .arg(&requirements))?;
    fs::copy(&requirements, &done)?;
    Ok(python)
}

fn run(command: &mut Command) -> Result<()> {
    let output = command
        .output()
        .with_context(|| format!("running {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// The scripts run outside of the cluster and reach it through SSH.
fn deployment_scripts_for_fleet_1_0_run_unchanged() -> Result<()> {
    let cluster = cluster("scripts", 3, Backing::EmbeddedStore)?;
    let fleet = Fleet::built()?;
    let operator = cluster.lab.operator(fleet.programs())?;
    for machine in cluster.lab.machines() {
        operator.allow_login_on(machine)?;
    }
    for path in conformance::files("scripts", "sh")? {
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let mut command: Command = operator.command(&format!(
            "mkdir -p {name}.d && cd {name}.d && bash {}",
            path.display()
        ));
        command.env("FLEETCTL_TUNNEL", "10.99.0.11");
        let output = command
            .output()
            .with_context(|| format!("running {name}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        ensure!(
            output.status.success(),
            "{name}: {}\n{out}\nstderr: {err}\n{}",
            output.status,
            cluster.logs()
        );
        let left = cluster.fleetctl("list-unit-files --no-legend")?;
        ensure!(left.is_empty(), "{name} leaves units behind: {left}");
    }
    Ok(())
}

mod long {
    crate::support::tests! {
        the_conformance_suite_runs_against_any_server,
        a_python_client_for_fleet_1_0_works_unchanged,
        deployment_scripts_for_fleet_1_0_run_unchanged,
    }
}
