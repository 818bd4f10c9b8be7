//! The files that bind fenced units to the machine's lease (`Fence=yes`).
//!
//! Each fenced unit has a drop-in, which makes it require an environment file with its fencing token.
//! That file exists only after this machine has claimed the unit. The drop-in is beside the unit file,
//! and the token is gone after a reboot: until fleetd has claimed the unit again, nothing can start it.

use std::fs;

use agent_plan::Version;
use fence_guard::{DROP_IN_NAME, GuardFiles, LEASE_SERVICE, Resource, SERVICE, TOKEN_NAME};
use model::UnitSpec;
use model::fence::{DEFAULT_STOP_TIMEOUT, max_stop_time, stop_timeout};
use quadlet::{EngineCommand, Quadlet, engine_commands};
use unitfile::{UnitFile, UnitName};

use super::{Contents, Hook};
use crate::unit_files::drop_in::{DropIn, remove_empty_directory};
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::own_services::guard_service;
use crate::unit_files::{FileError, UnitFiles, escape_specifiers, remove_file, write_if_changed};

const DROP_IN: DropIn = DropIn::Lasting(DROP_IN_NAME);
const TOKEN_ASSIGNMENT: &str = "FLEET_FENCING_TOKEN=";
const TOKEN: DropIn = DropIn::Runtime(TOKEN_NAME);

pub(super) struct FenceHook;

impl Hook for FenceHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        let Version { file, spec, .. } = contents.version;
        Ok(spec.requirements.fence && files.write_fence(contents.unit(), file)?)
    }

    fn after_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        if !contents.version.spec.requirements.fence {
            self.remove(files, contents.unit())?;
        }
        Ok(false)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        // a machine that has not rebooted since release 1.0.0 has the drop-in beside the token
        files.remove_drop_in(unit, DropIn::Runtime(DROP_IN_NAME))?;
        files.remove_token(unit)?;
        remove_empty_directory(&files.drop_in_path(unit, TOKEN).with_file_name(""))?;
        files.remove_drop_in(unit, DROP_IN).map(drop)
    }
}

impl UnitFiles {
    /// Binds a unit to the machine's lease. Returns whether systemd must reload its files.
    fn write_fence(&self, name: &UnitName, file: &UnitFile) -> Result<bool, FileError> {
        self.write_drop_in(name, DROP_IN, &self.drop_in(name, file))
    }

    /// Adds missing drop-ins, updates the others, and removes stale ones. Release 1.0.0 fences a unit
    /// only at its first start, and does not remove the drop-ins of later releases. Returns whether
    /// systemd must reload its files.
    pub(crate) fn migrate_fences(&self, versions: &[&Version]) -> Result<bool, FileError> {
        let (mut is_changed, mut fenced) = (false, Vec::new());
        for Version { file, spec, .. } in versions {
            if spec.requirements.fence {
                is_changed |= self.write_fence(&spec.names.record, file)?;
                fenced.push(&spec.names.record);
            }
        }
        for unit in self.units_with_fence_drop_in()? {
            // keep the drop-in of a claimed unit, whatever has become of its unit file
            if !fenced.contains(&&unit) && !self.has_token(&unit) {
                FenceHook.remove(self, &unit)?;
                is_changed = true;
            }
        }
        Ok(is_changed)
    }

    fn units_with_fence_drop_in(&self) -> Result<Vec<UnitName>, FileError> {
        let directory = &self.lasting_drop_ins;
        let entries = fs::read_dir(directory).or_file_error("read directory", directory)?;
        let units = entries.flatten().filter_map(|entry| {
            let name = UnitName::parse(entry.file_name().to_str()?.strip_suffix(".d")?).ok()?;
            self.drop_in_path(&name, DROP_IN).exists().then_some(name)
        });
        Ok(units.collect())
    }

    /// Gives a unit that this machine has claimed its fencing token. Returns whether systemd must
    /// reload its files.
    pub(crate) fn write_token(
        &self,
        name: &UnitName,
        file: &UnitFile,
        token: i64,
    ) -> Result<bool, FileError> {
        let environment = format!("{TOKEN_ASSIGNMENT}{token}\n");
        self.write_drop_in(name, TOKEN, &environment)?;
        self.write_fence(name, file)
    }

    /// Whether the unit has a fencing token: this machine has claimed it since it booted, and has
    /// neither released it nor lost it to the guard.
    pub(crate) fn has_token(&self, name: &UnitName) -> bool {
        self.drop_in_path(name, TOKEN).exists()
    }

    /// Returns the fencing token of a unit, if it has one.
    pub(crate) fn read_token(&self, name: &UnitName) -> Option<i64> {
        let text = fs::read_to_string(self.drop_in_path(name, TOKEN)).ok()?;
        text.strip_prefix(TOKEN_ASSIGNMENT)?.trim().parse().ok()
    }

    /// Removes the fencing token, so that the unit cannot be started, not even with systemctl.
    pub(crate) fn remove_token(&self, name: &UnitName) -> Result<(), FileError> {
        remove_file(&self.drop_in_path(name, TOKEN))?;
        remove_file(
            &self
                .guard_files()
                .reservation(&Resource::Unit(name.clone())),
        )
    }

    pub(crate) fn guard_files(&self) -> GuardFiles {
        GuardFiles {
            runtime_units: self.directories.runtime_units.clone(),
            drop_ins: self.lasting_drop_ins.clone(),
        }
    }

    /// Writes the unit file of the guard. Returns whether it has changed.
    pub(crate) fn write_guard_service(&self) -> Result<bool, FileError> {
        let directory = &self.directories.runtime_units;
        let text = guard_service(directory, &self.lasting_drop_ins).text;
        write_if_changed(&directory.join(SERVICE), &text)
    }

    /// Returns the text of a fenced unit's drop-in. The stop timeout in the unit file determines
    /// how long other machines wait. The drop-in repeats it, so that no other drop-in can extend
    /// it.
    fn drop_in(&self, name: &UnitName, file: &UnitFile) -> String {
        let token = escape_specifiers(&self.drop_in_path(name, TOKEN));
        let timeout = stop_timeout(file).unwrap_or(DEFAULT_STOP_TIMEOUT).as_secs();
        let total = max_stop_time(name, file)
            .unwrap_or(DEFAULT_STOP_TIMEOUT)
            .as_secs();
        let kill_mode = match file.values("Service", "KillMode").last() {
            Some("mixed") => "mixed",
            None if model::quadlet::QuadletName::of(file).is_some() => "mixed",
            _ => "control-group",
        };
        // remove a leftover container before each start: a kill by the guard skips the stop
        // commands, and podman's first attempt to remove the container then fails
        let cleanup = Quadlet::of(file).map(|container| {
            let (arguments, name) = (
                container.values("GlobalArgs").join(" "),
                container.podman_name(),
            );
            format!("ExecStartPre=-podman {arguments} rm --force --ignore --time=0 {name}\n")
        });
        let cleanup = cleanup.unwrap_or_default();
        let requirements = UnitSpec::new(name, file).requirements;
        // without its volumes in the drop-in, the guard stops a unit instead of pausing it
        let volumes = requirements
            .replicated_volumes()
            .iter()
            .filter(|_| can_be_paused(name, file));
        let volumes =
            String::from_iter(volumes.map(|name| format!("Volume={}\n", name.file_name())));
        format!(
            "# written by fleetd because of Fence=yes: stops the unit when the machine's lease ends\n\
             [Unit]\nWants={SERVICE}\nAfter={SERVICE} {LEASE_SERVICE}\n\
             [Service]\nEnvironmentFile={token}\nTimeoutStopSec={timeout}\n\
             TimeoutStopFailureMode=terminate\nKillMode={kill_mode}\nSendSIGKILL=yes\nFinalKillSignal=SIGKILL\n\
             {cleanup}[X-Fleet-Fence]\nStopSec={total}\n{volumes}"
        )
    }
}

/// Whether the guard can find all processes of a unit to freeze them, including those in
/// containers.
fn can_be_paused(name: &UnitName, file: &UnitFile) -> bool {
    let commands = engine_commands(name, file);
    !uses_container_engine(file)
        || (!commands.is_empty() && commands.iter().all(EngineCommand::can_be_fenced))
}

/// Whether a unit starts or stops a container that is outside of its control group. The container of a
/// Quadlet is inside.
fn uses_container_engine(file: &UnitFile) -> bool {
    let commands = ["ExecStart", "ExecStop"]
        .into_iter()
        .flat_map(|option| file.values("Service", option));
    let mut words = commands.flat_map(|command| command.split([' ', '\t', '\'', '"', ';', '&']));
    // strip the directory and systemd's prefixes: `-/usr/bin/docker-compose` counts as `docker`
    let is_engine = |word: &str| {
        let program = word
            .rsplit(['/', '+', '!', '@', ':'])
            .next()
            .unwrap_or_default();
        let program = program.trim_start_matches('-').trim_end_matches("-compose");
        ["docker", "podman", "nerdctl"].contains(&program)
    };
    model::quadlet::QuadletName::of(file).is_none() && words.any(is_engine)
}

#[cfg(test)]
mod tests {
    use super::{UnitFile, uses_container_engine};

    #[test]
    fn a_container_engine_is_found_in_commands_and_scripts() {
        let uses = |line: &str| {
            let file = UnitFile::parse(format!("[Service]\n{line}\n").as_bytes());
            file.is_ok_and(|file| uses_container_engine(&file))
        };
        assert!(uses("ExecStart=/usr/bin/docker run redis"));
        assert!(uses("ExecStart=sh -c 'exec docker-compose up'"));
        assert!(uses("ExecStop=-podman stop db"));
        assert!(!uses("ExecStart=/usr/bin/docker-registry serve"));
    }
}
