//! The drop-in of a service that calls Docker or podman. It marks the service's
//! [containers](model::container), and has systemd [end them](crate::container_commands).

use std::path::PathBuf;

use agent_plan::Version;
use model::Kind;
use model::container::OWNERS_DIRECTORY;
use quadlet::{
    EngineCommand, Ownership, commands_after_stop, engine_commands, marked_commands,
    truncates_output,
};
use systemd::{Bus, ContainerUnits, processes_of};
use unitfile::{Hash, UnitName};

use super::{Contents, Hook};
use crate::container_commands::{
    ATTACH, CLEAN, COMMAND, SETS_TIMEOUT, STOP, STOP_UNLESS_FINISHED, USES_PODMAN,
};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{
    FileError, UnitFiles, create_directory, escape_specifiers, remove_file, write_if_changed,
};

/// It comes first, so that an administrator's drop-in can still replace the commands.
const DROP_IN: DropIn = DropIn::Lasting("00-fleet-containers.conf");

pub(super) struct ContainersHook;

impl Hook for ContainersHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        files.write_containers(contents.version)
    }

    fn adopt(&self, files: &UnitFiles, versions: &[&Version]) -> Result<bool, FileError> {
        let mut is_changed = false;
        for version in versions {
            is_changed |= files.write_containers(version)?;
        }
        Ok(is_changed)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_containers(unit).map(drop)
    }
}

impl UnitFiles {
    fn write_containers(&self, version: &Version) -> Result<bool, FileError> {
        let unit = &version.spec.names.record;
        let truncates = || {
            self.drop_in_texts(unit)
                .any(|text| text.contains("=truncate:"))
        };
        let Some(text) = runs_containers(version).then(|| drop_in(version, truncates())) else {
            return self.remove_containers(unit);
        };
        create_directory(&self.owned_containers(unit), 0o755)?;
        let mut is_changed = self.write_drop_in(unit, DROP_IN, &text)?;
        if text.contains("podman") {
            let path = self.scope_order(unit);
            create_directory(path.parent().unwrap_or(&path), 0o755)?;
            let order = format!(
                "# written by fleetd: a shutdown lets the unit stop its containers\n[Unit]\nBefore={unit}\n"
            );
            is_changed |= write_if_changed(&path, &order)?;
        }
        Ok(is_changed)
    }

    fn remove_containers(&self, unit: &UnitName) -> Result<bool, FileError> {
        let directory = self.owned_containers(unit);
        if directory.exists() {
            remove_file(&self.scope_order(unit))?;
            os::file::remove_all(&directory).or_file_error("remove", &directory)?;
        }
        self.remove_drop_in(unit, DROP_IN)
    }

    /// A drop-in for the scopes of podman's containers, which a shutdown would kill after ten seconds.
    fn scope_order(&self, unit: &UnitName) -> PathBuf {
        let name = format!("libpod-.scope.d/fleet-{}.conf", Hash::of(unit.as_str()));
        self.directories.runtime_units.join(name)
    }

    /// Whether nothing of a unit runs. False if the unit may have a container without a mark.
    /// Release 1.7.0 notes that with a file named after the run, for a unit that it has found running.
    pub(crate) fn has_lost_its_containers(&self, unit: &UnitName) -> bool {
        let run = ContainerUnits::of(|_| false).invocation(unit.as_str());
        let is_unmarked = || {
            let directory = self.owned_containers(unit);
            run.is_none_or(|run| directory.join(run).exists()) || self.has_other_command(unit)
        };
        let processes = processes_of(Bus::System, |name| name == unit.as_str());
        processes.values().all(Vec::is_empty) && !is_unmarked()
    }

    fn owned_containers(&self, unit: &UnitName) -> PathBuf {
        self.runtime_directory()
            .join(OWNERS_DIRECTORY)
            .join(unit.as_str())
    }
}

/// Whether the machine can tell a container of the unit.
fn runs_containers(Version { file, spec, .. }: &Version) -> bool {
    let unit = &spec.names.record;
    !unit.is_template()
        && engine_commands(unit, file)
            .iter()
            .any(EngineCommand::is_known)
}

/// Returns the text of the drop-in. `truncates` says that another drop-in has `truncate:` as an output.
fn drop_in(Version { file, spec, .. }: &Version, truncates: bool) -> String {
    let unit = &spec.names.record;
    let mut text = "# written by fleetd: the unit's containers end with it\n".to_owned();
    // at a shutdown, dockerd would stop the containers with a time limit of its own
    let commands = engine_commands(unit, file);
    let precedes_docker = spec.before.iter().any(|it| it.as_str() == "docker.service");
    if commands.iter().any(|it| it.program == "docker") && !precedes_docker {
        text += "[Unit]\nAfter=docker.service\n";
    }
    text += "[Service]\n";
    let fleetd = format!(
        "-+{} {COMMAND}",
        escape_specifiers(&os::program::own_program())
    );
    text += &format!("ExecStart=\nExecStartPost=\nExecStartPre=\nExecStartPre={fleetd} {CLEAN} %n");
    if commands.iter().any(|it| it.program == "podman") {
        text += &format!(" {USES_PODMAN}");
    }
    text += "\n";
    for (option, line) in marked_commands(unit, file) {
        text += &format!("{option}={line}\n");
    }
    for command in commands {
        if let Ownership::Attached(container) = &command.ownership {
            text += &format!("ExecStartPre={fleetd} {ATTACH} %n {container}\n");
        }
    }
    // a fenced service that is down may start on another machine
    let is_job = spec.kind == Kind::Job { remains: false };
    let verb = if spec.requirements.fence && !is_job {
        STOP
    } else {
        STOP_UNLESS_FINISHED
    };
    let sets_timeout = ["TimeoutStopSec", "TimeoutSec"]
        .iter()
        .any(|it| file.values("Service", it).next().is_some());
    let timeout = if sets_timeout { SETS_TIMEOUT } else { "" };
    if !(truncates || truncates_output(file)) {
        // systemd skips the commands after one that fails, which a fence must not depend on
        let own = commands_after_stop(file)
            .into_iter()
            .filter(|_| verb == STOP);
        let later = String::from_iter(own.map(|line| format!("ExecStopPost={line}\n")));
        if !later.is_empty() {
            text += "ExecStopPost=\n";
        }
        text += &format!("ExecStopPost={fleetd} {verb} %n {timeout}\n{later}");
    }
    text
}
