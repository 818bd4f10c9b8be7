//! The unit file of the temporary service that runs a command of `fleetctl exec`.
//!
//! The file usually does not contain the command. For `ls` in the container `web`, it has
//! `ExecStart=-fleetd run-task SOCKET podman exec ... web`. That process gets `ls` and the streams
//! from the agent's socket, and becomes `podman exec ... web ls`.

use std::fmt::Write as _;
use std::path::Path;

use api_types::v2::exec::Start;
use os::program::own_program;
use systemd::Execution;
use unitfile::{UnitFile, UnitName, quote_argument, quote_word};

use crate::unit_context::{context, with_names_of};

/// The command to run if the client names none: bash if it exists, otherwise sh.
const SHELL: [&str; 3] = [
    "/bin/sh",
    "-c",
    "command -v bash >/dev/null && exec bash; exec sh",
];

/// A script that kills the processes whose environment contains `$0`, which is `FLEET_EXEC=ID`. The
/// processes of `podman exec` are in the container's control group, and would outlive the service.
const KILL_MARKED: &str =
    r#"PATH=/usr/bin:/bin; grep -lsxzF "$0" /proc/[0-9]*/environ | cut -d/ -f3 | xargs -r kill -9"#;

/// The service of one command.
pub(super) struct Service<'a> {
    pub(super) unit: &'a UnitName,
    /// Tells this command from others.
    pub(super) id: &'a str,
    pub(super) start: &'a Start,
    /// Where the service gets the command and its streams.
    pub(super) socket: &'a Path,
    /// The options with which systemd opens the streams itself.
    pub(super) stream_options: &'a str,
}

/// The unit files with which a command can run.
pub(super) struct Texts {
    /// Runs fleetd's program, which connects to the socket and becomes the command.
    pub(super) task: String,
    /// For a sandbox that hides that program or forbids sockets, as `RootDirectory=` and
    /// `RestrictAddressFamilies=` can. It needs only a shell, but SELinux forbids its pipes.
    pub(super) confined: Option<String>,
}

impl Service<'_> {
    /// Runs the command beside the unit's processes. `files` are its file and its drop-ins.
    pub(super) fn on_machine(&self, files: &[&UnitFile], execution: &Execution) -> Texts {
        // the shell reports a missing program to the client; systemd would only log it
        let shell = command_line(["/bin/sh", "-c", r#"exec "$@""#, "sh"]);
        let command = command_line(words(self.start).iter().map(String::as_str));
        let confined = format!("{}ExecStart=-{shell} {command}\n", self.stream_options);
        let (no_wrapper, no_options) = ("", "");
        Texts {
            confined: Some(self.text(files, execution, &confined)),
            ..self.task(files, execution, no_wrapper, no_options)
        }
    }

    /// Runs the command in the unit's running container. `engine` is a program with its global options.
    pub(super) fn in_container(
        &self,
        engine: &str,
        container: &str,
        files: &[&UnitFile],
        execution: &Execution,
    ) -> Texts {
        let (arguments, mark) = (self.stream_arguments(), format!("FLEET_EXEC={}", self.id));
        let exec = format!("{engine} exec {arguments} --env={mark} {container}");
        let kill = command_line(["/bin/sh", "-c", KILL_MARKED, &mark]);
        let wrapper = with_names_of(self.unit, &exec, true);
        self.task(
            files,
            execution,
            &wrapper,
            &format!("ExecStopPost=-+{kill}\n"),
        )
    }

    /// The arguments of `podman run` for [`in_new_container`](Self::in_new_container).
    pub(super) fn run_arguments(&self) -> String {
        format!("{} --cidfile=%t/{}.cid", self.stream_arguments(), self.id)
    }

    /// Runs the command in a container of its own. The first of the `files` is the service that podman
    /// has generated for that.
    pub(super) fn in_new_container(&self, files: &[&UnitFile], execution: &Execution) -> Texts {
        let generated = |section, option| {
            let values = files[0].values(section, option);
            values.map(|value| with_names_of(self.unit, value, true))
        };
        // start the container's volumes and networks, but with `Wants=`: `Requires=` would run the
        // command again after their restart
        let is_volume_or_network =
            |unit: &String| unit.ends_with("-volume.service") || unit.ends_with("-network.service");
        let dependencies = generated("Unit", "Requires").chain(generated("Unit", "BindsTo"));
        let needed = Vec::from_iter(dependencies.filter(is_volume_or_network)).join(" ");
        let mut commands = format!("[Unit]\nWants={needed}\nAfter={needed}\n[Service]\n");
        // writing to a string cannot fail
        for line in generated("Service", "ExecStartPre") {
            let _ = writeln!(commands, "ExecStartPre={}", silenced(&line));
        }
        let remove = format!("-podman rm --force --ignore --volumes --time=0 {}", self.id);
        let remove_secrets =
            generated("Service", "ExecStopPost").filter(|line| line.contains(" secret rm "));
        // remove the container twice: after systemd has killed conmon, the first attempt only
        // notices that conmon is gone
        for line in [remove.clone(), remove].into_iter().chain(remove_secrets) {
            let _ = writeln!(commands, "ExecStopPost={}", silenced(&line));
        }
        commands += "Delegate=yes\nKillMode=mixed\n";
        let wrapper = generated("Service", "ExecStart")
            .last()
            .unwrap_or_else(|| "false".to_owned());
        self.task(files, execution, &wrapper, &commands)
    }

    fn stream_arguments(&self) -> &'static str {
        match self.start.terminal {
            Some(_) => "--interactive --tty --env=TERM --detach-keys=",
            None => "--interactive --detach-keys=",
        }
    }

    /// Returns the unit file that runs the command through `fleetd run-task`. `wrapper` goes before
    /// the command, as in `podman exec web`, and `options` are further lines of the file.
    fn task(
        &self,
        files: &[&UnitFile],
        execution: &Execution,
        wrapper: &str,
        options: &str,
    ) -> Texts {
        let [program, socket] =
            [&own_program(), self.socket].map(|path| path.display().to_string());
        let runner = command_line([&program, "run-task", &socket]);
        // only systemd can make the unit's user the owner of a terminal
        let terminal = if self.start.terminal.is_some() {
            self.stream_options
        } else {
            ""
        };
        let commands =
            format!("{terminal}StandardError=journal\n{options}ExecStart=-{runner} {wrapper}\n");
        Texts {
            task: self.text(files, execution, &commands),
            confined: None,
        }
    }

    /// Returns the unit file of the command's service. With `-` before the command and
    /// `RemainAfterExit=`, systemd keeps the exit status, and no failed unit remains.
    fn text(&self, files: &[&UnitFile], execution: &Execution, commands: &str) -> String {
        let unit = self.unit;
        let context = context(unit, files, execution);
        let terminal = self.start.terminal.iter();
        let variables = terminal.map(|terminal| quote_word(&format!("TERM={}", terminal.name)));
        let variables =
            String::from_iter(variables.map(|variable| format!("Environment={variable}\n")));
        format!(
            "# written by fleetd for \"fleetctl exec\"\n[Unit]\nDescription=Command in {unit}\n\
             Conflicts=shutdown.target\nBefore=shutdown.target\n{context}{variables}{commands}\
             Type=oneshot\nRemainAfterExit=yes\nTimeoutStartSec=infinity\nTimeoutStopSec=5\n\
             IgnoreSIGPIPE=no\nSendSIGHUP=yes\n"
        )
    }
}

/// The program of a command, and its arguments.
pub(super) fn words(start: &Start) -> Vec<String> {
    if start.command.is_empty() {
        SHELL.map(str::to_owned).into()
    } else {
        start.command.clone()
    }
}

/// Keeps the output of a further command off the client's terminal.
fn silenced(line: &str) -> String {
    let command = line.trim_start_matches(['-', '+', '!']);
    let prefix = &line[..line.len() - command.len()];
    format!(r#"{prefix}/bin/sh -c 'exec "$$@" >/dev/null' sh {command}"#)
}

/// Writes words so that systemd passes them on unchanged.
fn command_line<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let words = words.into_iter().map(quote_argument);
    Vec::from_iter(words).join(" ")
}
