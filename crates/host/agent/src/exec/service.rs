//! The unit file of the temporary service that runs a command of `fleetctl exec`.
//!
//! The file usually does not contain the command. For `ls` in the container `web`, it has
//! `ExecStart=-fleetd run-task SOCKET podman exec ... web`. That process gets `ls` and the streams
//! from the agent's socket, and becomes `podman exec ... web ls`.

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

/// What the unit's own file and its drop-ins contribute to the service.
pub(super) struct Origin<'a> {
    pub(super) file: &'a UnitFile,
    pub(super) drop_ins: &'a [UnitFile],
    pub(super) execution: &'a Execution,
}

/// The options that differ between the ways to run a command, each as `NAME=VALUE`.
#[derive(Default)]
struct Options {
    unit: Vec<String>,
    service: Vec<String>,
}

impl Service<'_> {
    /// Runs the command beside the unit's processes.
    pub(super) fn on_machine(&self, origin: &Origin<'_>) -> Texts {
        // the shell reports a missing program to the client; systemd would only log it
        let shell = command_line(["/bin/sh", "-c", r#"exec "$@""#, "sh"]);
        let command = command_line(words(self.start).iter().map(String::as_str));
        let mut confined = Options::default();
        confined.service.extend(self.stream_options());
        confined
            .service
            .push(format!("ExecStart=-{shell} {command}"));
        Texts {
            task: self.text(origin, &self.task_options("")),
            confined: Some(self.text(origin, &confined)),
        }
    }

    /// Runs the command in the unit's running container. `engine` is a program with its global options.
    pub(super) fn in_container(&self, engine: &str, container: &str, origin: &Origin<'_>) -> Texts {
        let (arguments, mark) = (self.stream_arguments(), format!("FLEET_EXEC={}", self.id));
        let exec = format!("{engine} exec {arguments} --env={mark} {container}");
        let mut options = self.task_options(&self.with_own_names(&exec));
        let kill = command_line(["/bin/sh", "-c", KILL_MARKED, &mark]);
        options.service.push(format!("ExecStopPost=-+{kill}"));
        Texts {
            task: self.text(origin, &options),
            confined: None,
        }
    }

    /// The arguments of `podman run` for [`in_new_container`](Self::in_new_container).
    pub(super) fn run_arguments(&self) -> String {
        format!("{} --cidfile=%t/{}.cid", self.stream_arguments(), self.id)
    }

    /// Runs the command in a container of its own. The file of `origin` is the service that podman has
    /// generated for that.
    pub(super) fn in_new_container(&self, origin: &Origin<'_>) -> Texts {
        let generated = |section, option| {
            let values = origin.file.values(section, option);
            values.map(|value| self.with_own_names(value))
        };
        let run = generated("Service", "ExecStart").last();
        let mut options = self.task_options(run.as_deref().unwrap_or("false"));
        // start the container's volumes and networks, but with `Wants=`: `Requires=` would run the
        // command again after their restart
        let is_volume_or_network =
            |unit: &String| unit.ends_with("-volume.service") || unit.ends_with("-network.service");
        let dependencies = generated("Unit", "Requires").chain(generated("Unit", "BindsTo"));
        let needed = Vec::from_iter(dependencies.filter(is_volume_or_network)).join(" ");
        options.unit = vec![format!("Wants={needed}"), format!("After={needed}")];
        for line in generated("Service", "ExecStartPre") {
            options
                .service
                .push(format!("ExecStartPre={}", silenced(&line)));
        }
        let remove = format!("-podman rm --force --ignore --volumes --time=0 {}", self.id);
        let remove_secrets =
            generated("Service", "ExecStopPost").filter(|line| line.contains(" secret rm "));
        // remove the container twice: after systemd has killed conmon, the first attempt only
        // notices that conmon is gone
        for line in [remove.clone(), remove].into_iter().chain(remove_secrets) {
            options
                .service
                .push(format!("ExecStopPost={}", silenced(&line)));
        }
        options
            .service
            .extend(["Delegate=yes", "KillMode=mixed"].map(str::to_owned));
        Texts {
            task: self.text(origin, &options),
            confined: None,
        }
    }

    fn stream_arguments(&self) -> &'static str {
        match self.start.terminal {
            Some(_) => "--interactive --tty --env=TERM --detach-keys=",
            None => "--interactive --detach-keys=",
        }
    }

    fn stream_options(&self) -> impl Iterator<Item = String> {
        self.stream_options.lines().map(str::to_owned)
    }

    /// Lets the specifiers in a command line mean the unit, and not this service.
    fn with_own_names(&self, line: &str) -> String {
        let escape_backslashes = true;
        with_names_of(self.unit, line, escape_backslashes)
    }

    /// Returns the options that run the command through `fleetd run-task`. `wrapper` goes before the
    /// command, as in `podman exec web`.
    fn task_options(&self, wrapper: &str) -> Options {
        let [program, socket] =
            [&own_program(), self.socket].map(|path| path.display().to_string());
        let runner = command_line([&program, "run-task", &socket]);
        let mut options = Options::default();
        // only systemd can make the unit's user the owner of a terminal
        if self.start.terminal.is_some() {
            options.service.extend(self.stream_options());
        }
        options.service.push("StandardError=journal".to_owned());
        options
            .service
            .push(format!("ExecStart=-{runner} {wrapper}"));
        options
    }

    /// Returns the unit file of the command's service. With `-` before the command and
    /// `RemainAfterExit=`, systemd keeps the exit status, and no failed unit remains.
    fn text(&self, origin: &Origin<'_>, options: &Options) -> String {
        let unit = self.unit;
        let files = Vec::from_iter([origin.file].into_iter().chain(origin.drop_ins));
        // this ends the section `[Unit]`, and begins `[Service]`
        let context = context(unit, &files, origin.execution);
        let terminal = self.start.terminal.iter();
        let variables = terminal.map(|terminal| quote_word(&format!("TERM={}", terminal.name)));
        let variables =
            String::from_iter(variables.map(|variable| format!("Environment={variable}\n")));
        let [unit_options, service_options] = [&options.unit, &options.service]
            .map(|lines| String::from_iter(lines.iter().flat_map(|line| [line, "\n"])));
        format!(
            "# written by fleetd for \"fleetctl exec\"\n[Unit]\nDescription=Command in {unit}\n\
             Conflicts=shutdown.target\nBefore=shutdown.target\n{unit_options}\
             {context}{variables}{service_options}\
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
