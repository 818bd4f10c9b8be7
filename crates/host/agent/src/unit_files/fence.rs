//! The files that bind fenced units to the machine's lease (`Fence=yes`).
//!
//! Each fenced unit has a drop-in, which makes it require `fleet-lease.target` and an environment file
//! with its fencing token. Both exist only after this machine has claimed the unit. The drop-in is
//! beside the unit file, and the token is gone after a reboot: until fleetd has claimed the unit
//! again, nothing can start it. The units of the lease are described in `systemd::LEASE_TARGET`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use model::fence::{DEFAULT_STOP_TIMEOUT, max_stop_time, stop_timeout};
use systemd::{LEASE_END_SERVICE, LEASE_GUARD_SERVICE, LEASE_TARGET};
use unitfile::{UnitFile, UnitName};

use super::drop_in::{DropIn, remove_empty_directory};
use super::error::OrFileError as _;
use super::{FileError, UnitFiles, escape_specifiers, remove_file, write_if_changed};

/// systemd reads drop-ins in the order of their names. This one is last, so its settings win.
const DROP_IN_NAME: &str = "zz-fleet-fence.conf";
const DROP_IN: DropIn = DropIn::Lasting(DROP_IN_NAME);
/// The environment file with the fencing token. systemd ignores it as a drop-in because of its
/// suffix.
const TOKEN_NAME: &str = "fleet-fence.env";
const TOKEN: DropIn = DropIn::Runtime(TOKEN_NAME);
/// Beside the launch marks: systemd may have stopped the fenced units, and no agent has restarted
/// them.
const LEASE_EXPIRED: &str = ".fleet-lease-expired";

const LEASE_TARGET_FILE: &str = "# written by fleetd; active while the lease of this machine is valid\n[Unit]\n\
                                 Description=Lease of this machine in its fleet\n";

const LEASE_END_FILE: &str = "# written by fleetd; started when the lease of this machine has ended\n[Unit]\n\
                              Description=End of this machine's fleet lease\n[Service]\n";

const LEASE_GUARD_FILE: &str = "# written by fleetd; kills fenced units that outlast the lease of this machine\n[Unit]\n\
    Description=Guard of this machine's fleet lease\nStartLimitIntervalSec=0\nCollectMode=inactive-or-failed\n\
    [Service]\nRestart=on-failure\nRestartSec=1\nCPUWeight=1000\nOOMScoreAdjust=-900\nNoNewPrivileges=yes\n";

/// The file with the fencing token of a unit.
pub(crate) struct Token {
    pub(crate) unit: String,
    pub(crate) path: PathBuf,
    /// How long the unit may outlast the lease.
    pub(crate) stop_time: Duration,
}

/// Returns the tokens of all units.
pub(crate) fn tokens(runtime_units: &Path, drop_ins: &Path) -> impl Iterator<Item = Token> {
    os::file::entries(runtime_units).filter_map(move |entry| {
        let unit = entry.file_name().to_str()?.strip_suffix(".d")?.to_owned();
        let path = Some(entry.path().join(TOKEN_NAME)).filter(|it| it.exists())?;
        let drop_in = drop_ins.join(entry.file_name()).join(DROP_IN_NAME);
        let text = fs::read_to_string(drop_in).unwrap_or_default();
        let seconds = text
            .lines()
            .find_map(|it| it.strip_prefix("StopSec=")?.parse().ok());
        Some(Token {
            unit,
            path,
            stop_time: Duration::from_secs(seconds.unwrap_or(0)),
        })
    })
}

impl UnitFiles {
    /// Binds a unit to the machine's lease. Returns whether systemd must reload its files.
    pub(super) fn write_fence(&self, name: &UnitName, file: &UnitFile) -> Result<bool, FileError> {
        self.write_drop_in(name, DROP_IN, &self.drop_in(name, file))
    }

    /// Brings the drop-ins in line with the units that are there. Returns whether systemd must reload
    /// its files.
    ///
    /// 1.0.0 fenced units at their first start, and does not remove the drop-ins of later releases.
    /// The files about addresses are gone after a reboot.
    pub(crate) fn write_drop_ins(&self) -> Result<bool, FileError> {
        let mut must_reload = false;
        let mut fenced = Vec::new();
        for (name, found) in self.scan()? {
            if let Some(version) = found.file.version() {
                let requirements = &version.spec.requirements;
                must_reload |= requirements.fence && self.write_fence(&name, &version.file)?;
                self.write_addresses(&name, requirements)?;
                fenced.extend(requirements.fence.then_some(name));
            }
        }
        for name in self.units_with_fence_drop_in()? {
            // a claimed unit stays fenced, whatever has become of its file
            if !fenced.contains(&name) && !self.has_token(&name) {
                self.remove_fence(&name)?;
                must_reload = true;
            }
        }
        Ok(must_reload)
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
        let environment = format!("FLEET_FENCING_TOKEN={token}\n");
        self.write_drop_in(name, TOKEN, &environment)?;
        self.write_fence(name, file)
    }

    /// Removes what binds a unit to the machine's lease.
    pub(super) fn remove_fence(&self, name: &UnitName) -> Result<(), FileError> {
        // an earlier version of fleetd had its drop-ins beside the token
        self.remove_drop_in(name, DropIn::Runtime(DROP_IN_NAME))?;
        self.remove_token(name)?;
        remove_empty_directory(&self.drop_in_path(name, TOKEN).with_file_name(""))?;
        self.remove_drop_in(name, DROP_IN).map(drop)
    }

    /// Whether the unit has a fencing token: this machine has claimed it since it booted, and has
    /// neither released it nor lost its lease for so long that another machine may have claimed it.
    pub(crate) fn has_token(&self, name: &UnitName) -> bool {
        self.drop_in_path(name, TOKEN).exists()
    }

    /// Removes the fencing token, so that the unit cannot be started, not even with systemctl.
    pub(crate) fn remove_token(&self, name: &UnitName) -> Result<(), FileError> {
        remove_file(&self.drop_in_path(name, TOKEN))
    }

    /// Writes the units of the lease. Returns whether systemd must reload its files.
    pub(crate) fn write_lease_units(&self) -> Result<bool, FileError> {
        let directory = &self.directories.runtime_units;
        let script = directory.join("fleet-lease-end.sh");
        write_if_changed(&script, include_str!("lease-end.sh"))?;
        let (script, drop_ins) = (
            escape_specifiers(&script),
            escape_specifiers(&self.lasting_drop_ins),
        );
        let command = format!("ExecStart=/bin/sh {script} {drop_ins}\n");
        let service = format!("{LEASE_END_FILE}{command}");
        let target_changed = write_if_changed(&directory.join(LEASE_TARGET), LEASE_TARGET_FILE)?;
        let service_changed = write_if_changed(&directory.join(LEASE_END_SERVICE), &service)?;
        let (program, units) = (
            escape_specifiers(&os::program::own_program()),
            escape_specifiers(directory),
        );
        let guard =
            format!("{LEASE_GUARD_FILE}ExecStart={program} guard-lease {units} {drop_ins}\n");
        let guard_changed = write_if_changed(&directory.join(LEASE_GUARD_SERVICE), &guard)?;
        Ok(target_changed || service_changed || guard_changed)
    }

    /// Returns when a file was last added to or removed from the directory of the lease units.
    pub(crate) fn lease_units_directory_changed_at(&self) -> Option<SystemTime> {
        let metadata = fs::metadata(&self.directories.runtime_units).ok()?;
        metadata.modified().ok()
    }

    /// Notes that systemd may have stopped the fenced units because the lease had expired.
    pub(crate) fn mark_lease_expired(&self) -> Result<(), FileError> {
        let path = self.lease_expired_mark();
        fs::write(&path, "").or_file_error("write", &path)
    }

    /// Removes that note: the units were handled, or the lease had not expired.
    pub(crate) fn remove_lease_expired_mark(&self) -> Result<(), FileError> {
        remove_file(&self.lease_expired_mark())
    }

    pub(crate) fn is_marked_lease_expired(&self) -> bool {
        self.lease_expired_mark().exists()
    }

    fn lease_expired_mark(&self) -> PathBuf {
        self.directories.marks.join(LEASE_EXPIRED)
    }

    /// The stop timeout in the unit file determines how long other machines wait. The drop-in
    /// repeats it, so that no other drop-in can extend it.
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
        format!(
            "# written by fleetd because of Fence=yes: stops the unit when the machine's lease ends\n\
             [Unit]\nRequisite={LEASE_TARGET}\nAfter={LEASE_TARGET}\n\
             [Service]\nEnvironmentFile={token}\nTimeoutStopSec={timeout}\n\
             TimeoutStopFailureMode=terminate\nKillMode={kill_mode}\nSendSIGKILL=yes\nFinalKillSignal=SIGKILL\n\
             [X-Fleet-Fence]\nStopSec={total}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, clippy::unwrap_used)]

    use std::os::unix::fs::PermissionsExt;
    use std::process::Command;

    use super::*;

    /// `-a.service` is a valid unit name, which a command could mistake for an option.
    #[test]
    fn lease_end_script_handles_unit_names_that_begin_with_a_dash() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("fleet-lease-end.sh"), include_str!("lease-end.sh")).unwrap();
        fs::create_dir(path("-a.service.d")).unwrap();
        fs::write(path("-a.service.d/fleet-fence.env"), "").unwrap();
        fs::write(path("-a.service.d/zz-fleet-fence.conf"), "StopSec=0\n").unwrap();
        let systemctl = "#!/bin/sh\necho \"$*\" >>\"$LOG\"\n";
        fs::write(path("systemctl"), systemctl).unwrap();
        fs::set_permissions(path("systemctl"), PermissionsExt::from_mode(0o755)).unwrap();
        let search_path = format!("{}:/usr/bin:/bin", directory.path().display());
        let mut script = Command::new("sh");
        script.arg(path("fleet-lease-end.sh")).arg(directory.path());
        script.env("PATH", search_path).env("LOG", path("log"));
        let output = script.output().unwrap();
        assert_eq!(String::from_utf8(output.stderr).unwrap(), "");
        let log = fs::read_to_string(path("log")).unwrap();
        assert!(log.lines().count() >= 2, "{log}");
        assert!(
            log.lines().all(|line| line.ends_with("-- -a.service")),
            "{log}"
        );
    }
}
