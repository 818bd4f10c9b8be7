//! Plays transcripts: a setup, commands, and what they print.
//!
//! ```text
//! # what the transcript shows
//! server v1 v2                                 API versions of the servers to play it on
//! needs curl age                               programs without which it is skipped
//! machine 1f8dd964aaaa 10.99.0.11 region=us    adds a machine
//! other-cluster machine 1f8d... 10.99.0.11     adds a machine to a second cluster: API v1 at other.sock
//! lost-machine {"machineID":"...", ...}        adds a lost machine, as API v2 returns it
//! outage aaaa                                  a machine registers and is lost
//! cordon aaaa {"reason":"...", ...}            cordons a machine, which need not exist
//! crashing web.service                         makes a unit crash each second
//! event {"kind":"leader-elected", ...}         adds an event
//! journal {"machineID":"...", ...}             adds a line to the journals
//! response simulate {...}                      sets the response of API v2 for a path
//! behavior error 503 no etcd                   makes the server respond with this error; other
//!                                              values: silent, short-streams, normal
//! file hello.service                           writes a file; its lines follow, indented
//!     [Service]
//!     ExecStart=/bin/sleep 1d
//! $ fleetctl start hello.service               runs a command in sh
//! O| Unit hello.service inactive               its stdout
//! E| ...                                       its stderr
//! exit 0
//! $ requests                                   prints the requests since the last time
//! ```
//!
//! `$RELEASES` is the directory with the exports of earlier releases.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use tempfile::TempDir;
use testkit::scenario::without_stall_messages;
use tokio::runtime::Handle;
use tokio_util::sync::DropGuard;

use super::cluster::start_runtime;
use super::server::{ApiVersion, Behavior, ServerState, serve};

pub(crate) struct Transcript {
    /// The lines without the output of the commands, each with the output that it expects.
    script: Vec<(String, String)>,
}

impl Transcript {
    pub(crate) fn parse(text: &str) -> Self {
        let mut script: Vec<(String, String)> = Vec::new();
        for line in text.lines() {
            let prefixes = ["O|", "E|", "exit "];
            if !prefixes.iter().any(|prefix| line.starts_with(prefix)) {
                script.push((line.to_owned(), String::new()));
            } else if let Some((_, expected)) = script.last_mut() {
                *expected += &format!("{line}\n");
            }
        }
        Transcript { script }
    }

    /// The API versions to play the transcript with.
    pub(crate) fn versions(&self) -> Vec<ApiVersion> {
        let mut lines = self.script.iter();
        lines
            .find_map(|(line, _)| line.strip_prefix("server "))
            .expect("a line `server v1 v2`")
            .split(' ')
            .map(|version| match version {
                "v1" => ApiVersion::V1,
                _ => ApiVersion::V2,
            })
            .collect()
    }

    /// Whether this computer has the programs that the transcript names after `needs`.
    pub(crate) fn can_be_played(&self) -> bool {
        let lists = self
            .script
            .iter()
            .filter_map(|(line, _)| line.strip_prefix("needs "));
        testkit::host::has_programs(&Vec::from_iter(lists.flat_map(str::split_whitespace)))
    }

    /// Plays the transcript. Returns it with the actual output.
    pub(crate) fn play(&self, version: ApiVersion) -> String {
        let environment = TestEnvironment::new(version);
        let mut played = String::new();
        // the path and the text of the file that is being read
        let mut file: Option<(&str, String)> = None;
        for (line, expected) in &self.script {
            played += &format!("{line}\n");
            let file_line = match line.as_str() {
                "" => Some(""),
                line => line.strip_prefix("    "),
            };
            if let (Some(file_line), Some((_, text))) = (file_line, &mut file) {
                *text += &format!("{file_line}\n");
                continue;
            }
            if let Some((path, text)) = file.take() {
                environment.write_file(path, &text);
            }
            match line.strip_prefix("file ") {
                Some(path) => file = Some((path, String::new())),
                None => {
                    let started = Instant::now();
                    let output = environment.execute(line);
                    played += &without_stall_messages(&output, started.elapsed(), expected);
                }
            }
        }
        played
    }
}

/// A server, and a directory in which commands run.
pub(crate) struct TestEnvironment {
    directory: TempDir,
    server: Arc<ServerState>,
    /// A second cluster, with a server of fleet 1.0.
    other_server: Arc<ServerState>,
    runtime: Handle,
    running: DropGuard,
}

impl TestEnvironment {
    pub(crate) fn new(version: ApiVersion) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (runtime, running) = start_runtime();
        let server = runtime.block_on(ServerState::new(version));
        let other_server = runtime.block_on(ServerState::new(ApiVersion::V1));
        for (socket, state) in [("fleet.sock", &server), ("other.sock", &other_server)] {
            runtime.block_on(serve(&directory.path().join(socket), Arc::clone(state)));
        }
        TestEnvironment {
            directory,
            server,
            other_server,
            runtime,
            running,
        }
    }

    pub(crate) fn write_file(&self, path: &str, text: &str) {
        let path = self.directory.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    /// Executes a line of a transcript. Returns its output.
    pub(crate) fn execute(&self, line: &str) -> String {
        let (directive, arguments) = line.split_once(' ').unwrap_or((line, ""));
        match directive {
            "machine" => self
                .runtime
                .block_on(self.server.cluster.add_machine(arguments)),
            "other-cluster" => {
                let machine = arguments.strip_prefix("machine ").unwrap();
                self.runtime
                    .block_on(self.other_server.cluster.add_machine(machine));
            }
            "lost-machine" => {
                let machine = serde_json::from_str(arguments).unwrap();
                self.server.lost_machines.lock().unwrap().push(machine);
            }
            "cordon" => self.runtime.block_on(self.server.cluster.cordon(arguments)),
            "outage" => self
                .runtime
                .block_on(self.server.cluster.register_and_lose(arguments)),
            "crashing" => self.server.cluster.keep_crashing(arguments, &self.runtime),
            "event" => {
                let event = serde_json::from_str(arguments).unwrap();
                self.server.events.lock().unwrap().push(event);
            }
            "journal" => {
                let mut journal = self.server.journal.lock().unwrap();
                journal.push(arguments.to_owned());
            }
            "response" => {
                let (path, json) = arguments.split_once(' ').unwrap();
                let mut responses = self.server.fixed_responses.lock().unwrap();
                responses.insert(path.to_owned(), json.to_owned());
            }
            "behavior" => *self.server.behavior.lock().unwrap() = parse_behavior(arguments),
            "$" if arguments == "requests" => return self.take_requests(),
            "$" if arguments == "requests >/dev/null" => drop(self.take_requests()),
            "$" => return self.run(arguments),
            "" | "#" | "server" | "needs" => {}
            _ => panic!("unknown directive in a transcript: {line}"),
        }
        String::new()
    }

    /// The requests since the last call, one per line.
    fn take_requests(&self) -> String {
        let mut requests = self.server.requests.lock().unwrap();
        let lines = requests.drain(..).map(|request| format!("O| {request}\n"));
        lines.collect()
    }

    fn run(&self, command_line: &str) -> String {
        let output = self.command(command_line).output().unwrap();
        let exit_code = output.status.code().expect("a signal ended the command");
        format!(
            "{}{}exit {exit_code}\n",
            self.format_output("O|", &output.stdout),
            self.format_output("E|", &output.stderr)
        )
    }

    /// A command that runs in `sh`, in the directory and with the server of this environment.
    pub(crate) fn command(&self, command_line: &str) -> Command {
        let directory = self.directory.path();
        let programs = Path::new(env!("CARGO_BIN_EXE_fleetctl")).parent().unwrap();
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        let endpoint = format!("unix://{}/fleet.sock", directory.display());
        let mut command = super::isolated_command("sh");
        command
            .args(["-c", command_line])
            .current_dir(directory)
            .env("PATH", path)
            .env(
                "RELEASES",
                concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases"),
            )
            // a busy host may exceed the default; transcripts about timeouts set their own
            .env("FLEETCTL_REQUEST_TIMEOUT", "60")
            .env("FLEETCTL_ENDPOINT", endpoint);
        command
    }

    /// Stops the server.
    pub(crate) fn stop_server(self) {
        drop(self.running);
    }

    /// Puts a mark before each line, and replaces the path of the directory with `HERE` and the version with
    /// `{version}`.
    fn format_output(&self, mark: &str, output: &[u8]) -> String {
        let directory = self.directory.path().display().to_string();
        let text = String::from_utf8_lossy(output).replace(&directory, "HERE");
        let version = concat!("version ", env!("CARGO_PKG_VERSION"));
        let text = text.replace(version, "version {version}");
        let format_line = |line: &str| match line {
            "" => format!("{mark}\n"),
            _ => format!("{mark} {line}\n"),
        };
        // machines finish in any order
        let results = [" launched on ", " loaded on "];
        let mut lines: Vec<&str> = text.lines().collect();
        // only a slow host reports the wait for a placed unit that no transcript holds in its start
        lines.retain(|line| {
            !(line.starts_with("Waiting for ") && line.contains(": scheduled on "))
                || line.ends_with("activating (start)")
        });
        // this line depends on the time too
        lines.retain(|line| !line.ends_with("watched for failures (UpdateSettleSec=)"));
        lines
            .chunk_by_mut(|a, b| {
                results
                    .iter()
                    .any(|result| a.contains(result) && b.contains(result))
            })
            .for_each(<[_]>::sort_unstable);
        lines.into_iter().map(format_line).collect()
    }
}

fn parse_behavior(text: &str) -> Behavior {
    if let Some(error) = text.strip_prefix("error ") {
        let (code, message) = error.split_once(' ').unwrap();
        return Behavior::Error(code.parse().unwrap(), message.to_owned());
    }
    match text {
        "normal" => Behavior::Normal,
        "silent" => Behavior::Silent,
        "short-streams" => Behavior::ShortStreams,
        _ => panic!("unknown behavior in a transcript: {text}"),
    }
}
