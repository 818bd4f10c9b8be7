//! The drop-in of a service that calls Docker or podman. It marks the service's
//! [containers](model::container), and has systemd [end them](crate::container_commands).

use std::fs;
use std::path::PathBuf;

use agent_plan::Version;
use model::Kind;
use model::container::{Container, OWNERS_DIRECTORY};
use quadlet::{EngineCommand, Ownership, engine_commands, marked_commands};
use systemd::{Bus, ContainerUnits, processes_of};
use unitfile::UnitName;

use super::{Contents, Hook};
use crate::container_commands::{ATTACH, CLEAN, COMMAND, STOP, STOP_UNLESS_FINISHED};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{FileError, UnitFiles, create_directory, escape_specifiers};

/// It comes first, so that an administrator's drop-in can still replace the commands.
const DROP_IN: DropIn = DropIn::Lasting("00-fleet-containers.conf");

/// Where 1.6.0 has a link `ENGINE:NAME` for each container, with the name of its unit as the target.
const EARLIER_DIRECTORY: &str = "container-units";

/// The stop timeout that stands for `infinity`: the engines take no such word.
const ENDLESS_SECONDS: u64 = 20 * 24 * 3600;

pub(super) struct ContainersHook;

impl Hook for ContainersHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        files.write_containers(contents.version)
    }

    fn adopt(&self, files: &UnitFiles, versions: &[&Version]) -> Result<bool, FileError> {
        let (mut is_changed, engines) = (false, ContainerUnits::of(|_| false));
        for version in versions {
            let unit = &version.spec.names.record;
            let had_marks = files.drop_in_path(unit, DROP_IN).exists();
            if drop_in(version).is_some() && !had_marks {
                files.adopt_unmarked(unit, &engines)?;
            }
            is_changed |= files.write_containers(version)?;
        }
        let earlier = files.runtime_directory().join(EARLIER_DIRECTORY);
        os::file::remove_all(&earlier).or_file_error("remove", &earlier)?;
        Ok(is_changed)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_containers(unit).map(drop)
    }
}

impl UnitFiles {
    fn write_containers(&self, version: &Version) -> Result<bool, FileError> {
        let unit = &version.spec.names.record;
        let Some(text) = drop_in(version) else {
            return self.remove_containers(unit);
        };
        create_directory(&self.owned_containers(unit), 0o755)?;
        self.write_drop_in(unit, DROP_IN, &text)
    }

    fn remove_containers(&self, unit: &UnitName) -> Result<bool, FileError> {
        let directory = self.owned_containers(unit);
        os::file::remove_all(&directory).or_file_error("remove", &directory)?;
        self.remove_drop_in(unit, DROP_IN)
    }

    /// Gives a running unit the containers that an earlier release has known by their names. A file with the
    /// ID of the run says that it may have others.
    fn adopt_unmarked(&self, unit: &UnitName, engines: &ContainerUnits) -> Result<(), FileError> {
        let Some(run) = engines.invocation(unit.as_str()) else {
            return Ok(());
        };
        let links = os::file::entries(self.runtime_directory().join(EARLIER_DIRECTORY));
        let own =
            links.filter(|link| fs::read_link(link.path()).is_ok_and(|it| it == *unit.as_str()));
        let found =
            own.filter_map(|link| engines.resolve(&Container::parse(link.file_name().to_str()?)?));
        let mut names = Vec::from_iter(found.map(|container| container.name().to_owned()));
        if names.is_empty() {
            names.push(run);
        }
        let directory = self.owned_containers(unit);
        create_directory(&directory, 0o755)?;
        let write = |name: &String| fs::write(directory.join(name), "");
        names
            .iter()
            .try_for_each(write)
            .or_file_error("write to", &directory)
    }

    /// Whether nothing of a unit runs. False if the unit may have a container without a mark.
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

/// Returns the text of the drop-in; none if the machine can tell no container of the unit.
fn drop_in(Version { file, spec, .. }: &Version) -> Option<String> {
    let unit = &spec.names.record;
    let commands = engine_commands(unit, file);
    if unit.is_template() || !commands.iter().any(EngineCommand::is_known) {
        return None;
    }
    let mut text = "# written by fleetd: the unit's containers end with it\n".to_owned();
    // at a shutdown, dockerd would stop the containers with a time limit of its own
    text += "[Unit]\nAfter=docker.service\n[Service]\n";
    let fleetd = format!(
        "-+{} {COMMAND}",
        escape_specifiers(&os::program::own_program())
    );
    text +=
        &format!("ExecStart=\nExecStartPost=\nExecStartPre=\nExecStartPre={fleetd} {CLEAN} %n\n");
    for (option, line) in marked_commands(unit, file) {
        text += &format!("{option}={line}\n");
    }
    for command in &commands {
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
    let seconds = model::fence::stop_timeout(file).map_or(ENDLESS_SECONDS, |it| it.as_secs());
    let timeout = if sets_timeout {
        format!(" {seconds}")
    } else {
        String::new()
    };
    Some(text + &format!("ExecStopPost={fleetd} {verb} %n{timeout}\n"))
}
